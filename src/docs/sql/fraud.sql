-- The plays of streaming farms.
-- It needs feed.sql.
COPY (
    SELECT placement_id FROM feed
    WHERE kind = 'billing' AND listener IN (
        SELECT listener FROM feed WHERE kind = 'billing' GROUP BY listener, day HAVING count(*) > 200)
) TO 'fraud.parquet';
