-- The decision log.
-- The views take a row from only one file while a compaction is under way.
CREATE VIEW decisions AS SELECT * EXCLUDE filename
FROM read_parquet('export/decisions/v1/*/*.parquet', union_by_name = true, filename = true)
QUALIFY filename = max(filename) OVER (PARTITION BY date, decision_id);
CREATE VIEW claims AS SELECT * EXCLUDE filename
FROM read_parquet('export/claims/v1/*/*.parquet', union_by_name = true, filename = true)
QUALIFY filename = max(filename) OVER (PARTITION BY date, claimed_at, offer_id, status, allowance, sequence);
