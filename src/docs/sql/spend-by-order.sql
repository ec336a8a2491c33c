-- Spend by order.
-- It needs feed.sql, and takes the latest tags, display name and time zone of each campaign.
WITH campaigns AS (
    SELECT DISTINCT ON (campaign, incarnation) campaign, incarnation, labels, display_name, time_zone
    FROM feed WHERE labels IS NOT NULL ORDER BY position DESC
)
SELECT c.labels->>'order' AS order_number, c.display_name, c.time_zone, coalesce(sum(amount), 0) AS spend
FROM feed LEFT JOIN campaigns c USING (campaign, incarnation)
GROUP BY ALL ORDER BY ALL;
