-- A training table.
-- It needs feed.sql and decisions.sql.
WITH placed AS (
    SELECT DISTINCT ON (offer_id) offer_id, allowance, sequence, placement_id, hold_out
    FROM claims
    WHERE status = 'PLACED'
    ORDER BY offer_id, claimed_at
), outcomes AS (
    SELECT campaign, incarnation, allowance, sequence, sum(amount_micros) AS cost_micros,
        bool_or(event = 'stream') AS streamed, bool_or(kind = 'reversal') AS reversed,
        bool_or(event IN ('skip', 'short_stream')) AS skipped, bool_or(event = 'impression') AS shown,
        bool_or(event = 'released') AS released
    FROM feed WHERE allowance IS NOT NULL GROUP BY ALL
)
SELECT d.decision_id, d.listener, d.surface, d.model, d.arm, d.track_id, d.relevance, d.campaign, d.reason, d.score,
    coalesce(p.allowance, d.allowance) IS NOT NULL AS placed,
    coalesce(p.hold_out, false) AS hold_out,
    coalesce(o.streamed AND NOT o.reversed, false) AS streamed,
    coalesce(o.cost_micros, 0) AS cost_micros,
    d.probability, coalesce(p.placement_id, d.placement_id) AS placement_id,
    CASE WHEN coalesce(p.allowance, d.allowance) IS NULL THEN NULL
        WHEN o.reversed THEN 'reversed' WHEN o.streamed THEN 'streamed' WHEN o.skipped THEN 'skipped'
        WHEN o.shown THEN 'shown' WHEN o.released THEN 'not_played' ELSE 'unreported' END AS outcome
FROM decisions d
LEFT JOIN placed p USING (offer_id)
LEFT JOIN outcomes o ON o.campaign = d.campaign AND o.incarnation = d.incarnation
    AND o.allowance = coalesce(p.allowance, d.allowance) AND o.sequence = coalesce(p.sequence, d.sequence)
WHERE d.campaign IS NOT NULL;
