-- Payments and adjustments to repeat.
-- It needs feed.sql and invoices.sql on the export of the lost cluster, and missing.json from the new one.
WITH missing AS (
    SELECT max(m.from_ms) AS from_ms FROM (SELECT unnest(missing_times) AS m FROM read_json('missing.json'))
), paid AS (
    SELECT at_ms, position, owner, event, entry_id,
        coalesce(figure(changes, 'paid_micros'), -sum(debt_micros) OVER (PARTITION BY owner, entry_id ORDER BY position)) AS micros
    FROM entries e WHERE event IN ('payment', 'correction')
        -- Version 0.6.0 has copied older payments into the account under new ids.
        AND NOT EXISTS (FROM entries m WHERE m.event = 'migrated' AND m.owner = e.owner AND m.at_ms = e.at_ms
            AND e.entry_id LIKE 'payment-%')
    -- Only a payment's last correction counts.
    QUALIFY event = 'payment' OR position = max(position) OVER (PARTITION BY owner, entry_id)
), adjusted AS (
    SELECT epoch_ms(recorded_at) AS at_ms, position, owner, if(amount_micros > 0, 'charge', 'credit') AS event, entry_id,
        abs(amount_micros) AS micros, reason
    FROM feed WHERE kind = 'adjustment' AND entry_id IS NOT NULL
)
SELECT event, owner, entry_id, (micros::DECIMAL(24, 0) * 0.000001)::VARCHAR AS amount, reason
FROM (FROM paid UNION ALL BY NAME FROM adjusted), missing
WHERE at_ms >= from_ms ORDER BY owner, position;
