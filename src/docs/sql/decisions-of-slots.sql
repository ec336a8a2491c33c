-- No claims.
-- Use these views instead of decisions.sql if your ranker uses only slots.
CREATE OR REPLACE VIEW decisions AS SELECT * EXCLUDE filename
FROM read_parquet('export/decisions/v1/*/*.parquet', union_by_name = true, filename = true)
QUALIFY filename = max(filename) OVER (PARTITION BY date, decision_id);
CREATE VIEW claims AS SELECT '' AS offer_id, 0 AS allowance, 0 AS sequence, false AS hold_out, '' AS status,
    0 AS claimed_at, '' AS placement_id LIMIT 0;
