-- Played but not billed.
-- It needs feed.sql and placement-id.sql. Replace plays.csv and its columns with your own log.
-- If the log has placement ids instead of tokens, you do not need placement-id.sql.
WITH played AS (
    SELECT DISTINCT placement_id_of(token) AS placement_id
    FROM 'plays.csv' WHERE token IS NOT NULL AND stream_ms >= 30000 AND NOT hold_out
)
SELECT placement_id, CASE
    WHEN placement_id IS NULL THEN 'damaged token'
    WHEN bool_or(kind = 'unfunded') THEN 'unfunded'
    WHEN bool_or(event = 'released') THEN 'released'
    ELSE 'no report in time' END AS cause
FROM played LEFT JOIN feed USING (placement_id)
GROUP BY placement_id
HAVING count(*) FILTER (kind = 'billing') = 0;
