-- Spend by track and day.
-- It needs feed.sql. A late play or a reversal counts for the day of its placement, as in reports.
-- Spend from before the reader was created has no track or day.
SELECT day, owner, track_id, sum(plays) AS plays, sum(amount) AS spend
FROM feed
WHERE kind IN ('billing', 'reversal')
GROUP BY ALL
ORDER BY ALL;
