-- The files of some listeners.
-- It needs listeners.json.
CREATE VIEW hashes AS SELECT unnest(l.hashes) FROM (SELECT unnest(listeners) AS l FROM 'listeners.json');
SELECT DISTINCT filename FROM read_parquet('export/*/v1/*/*.parquet', union_by_name = true, filename = true)
WHERE listener IN (FROM hashes);
