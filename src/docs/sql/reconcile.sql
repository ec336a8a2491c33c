-- Reconcile with the ledger.
-- It needs feed.sql and ledgers.json.
WITH ledgers AS (
    SELECT c.spec.name AS campaign, c.incarnation, c.ledger.settled_micros - c.ledger.credited_micros AS ledger_micros
    FROM (
        SELECT unnest(campaigns) AS c
        FROM read_json('ledgers.json', maximum_object_size = 2000000000, columns = {
            campaigns: 'STRUCT(spec STRUCT(name TEXT), incarnation BIGINT, ledger STRUCT(settled_micros BIGINT, credited_micros BIGINT))[]'
        })
    )
), exported AS (
    SELECT campaign, incarnation, sum(amount_micros) AS exported_micros,
        arg_max(settled_micros - credited_micros, position) AS total_micros
    FROM feed GROUP BY ALL
)
SELECT campaign, ledger_micros,
    coalesce(exported_micros, 0) AS exported_micros,
    coalesce(total_micros, 0) - coalesce(exported_micros, 0) AS in_gaps_micros,
    ledger_micros - coalesce(total_micros, 0) AS after_last_row_micros
FROM ledgers LEFT JOIN exported USING (campaign, incarnation)
ORDER BY campaign;
