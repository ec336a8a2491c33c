-- Invoices, payments and balances.
-- It needs feed.sql, and owners.json for its check. Amounts are in micros, and a positive balance is a debt.
CREATE MACRO figure(changes, name) AS
    [c.after FOR c IN from_json(changes, '[{"field": "VARCHAR", "after": "VARCHAR"}]') IF c.field = name][1]::BIGINT;

-- The entries of the accounts, including those from before the export began. An account is in one shard.
CREATE VIEW entries AS
SELECT owner, position, entry_id, regexp_replace(event, '^earlier_', '') AS event, changes,
    coalesce(figure(changes, 'at_ms'), epoch_ms(recorded_at)) AS at_ms,
    coalesce(figure(changes, 'amount_micros'), 0) AS debt_micros
FROM feed WHERE kind = 'account';

-- Each payment, after its corrections.
CREATE VIEW payments AS
SELECT owner, entry_id AS reference, epoch_ms(min(at_ms))::DATE AS day, -sum(debt_micros) AS paid_micros
FROM entries WHERE event IN ('payment', 'migrated_payment', 'correction') GROUP BY ALL;

-- Each month of each owner. An open month has no invoice yet. In a closed one, unexported_micros is the money whose plays
-- are not in the files. It is 0 unless the export has a gap, or began after the month's first play.
CREATE VIEW months AS
WITH closings AS (
    SELECT owner, entry_id AS month, position, figure(changes, 'due_micros') AS due_micros
    FROM entries WHERE event IN ('month_closed', 'month_reopened')
    QUALIFY position = max(position) OVER (PARTITION BY owner, entry_id) AND event = 'month_closed'
), closed AS (
    SELECT c.owner, month, due_micros, coalesce(sum(r.debt_micros), 0) AS rounding_micros
    FROM closings c LEFT JOIN entries r
        ON r.event = 'rounding' AND r.owner = c.owner AND r.entry_id = month AND r.position > c.position
    GROUP BY ALL
), exported AS (
    SELECT owner, strftime(day, '%Y-%m') AS month,
        sum(amount_micros) FILTER (kind != 'adjustment') AS plays_micros,
        sum(amount_micros) FILTER (kind = 'adjustment') AS adjusted_micros
    FROM feed WHERE kind IN ('billing', 'reversal', 'adjustment') GROUP BY ALL
)
SELECT owner, month, coalesce(plays_micros, 0) AS plays_micros, coalesce(adjusted_micros, 0) AS adjusted_micros,
    due_micros - coalesce(plays_micros, 0) - coalesce(adjusted_micros, 0) AS unexported_micros,
    rounding_micros, due_micros + rounding_micros AS invoiced_micros
FROM closed FULL JOIN exported USING (owner, month);

-- The balance has the invoices and the adjustments of open months, less the payments.
CREATE VIEW balances AS
SELECT owner, coalesce(sum(invoiced_micros), 0) AS invoiced_micros, coalesce(sum(paid_micros), 0) AS paid_micros,
    sum(coalesce(invoiced_micros, adjusted_micros, -paid_micros)) AS balance_micros
FROM (FROM months UNION ALL BY NAME FROM payments)
GROUP BY owner;

-- The cluster's own figures. It has no rows without owners.json.
CREATE VIEW accounts AS
WITH listed AS (
    SELECT from_json(content, '{"balances_micros": "MAP(VARCHAR, BIGINT)", "owners": [{"name": "VARCHAR", "paid_micros": "BIGINT"}]}') AS it
    FROM read_text('owners.json*') WHERE parse_filename(filename) = 'owners.json'
)
SELECT b.key AS owner, b.value AS balance_micros, o.paid_micros
FROM (SELECT unnest(map_entries(it.balances_micros)) AS b FROM listed)
    LEFT JOIN (SELECT unnest(it.owners) AS o FROM listed) ON o.name = b.key;

-- Only a row without a warning agrees with the cluster.
SELECT owner, coalesce(invoiced_micros, 0) AS invoiced_micros, coalesce(b.paid_micros, 0) AS paid_micros,
    coalesce(b.balance_micros, 0) AS balance_micros,
    CASE
        WHEN NOT EXISTS (FROM accounts) THEN 'unchecked, because owners.json is missing or has no balances'
        WHEN coalesce(a.balance_micros, 0) != coalesce(b.balance_micros, 0)
            THEN format('incomplete files, because the cluster has the balance {}', coalesce(a.balance_micros, 0))
        WHEN a.paid_micros != coalesce(b.paid_micros, 0)
            THEN format('incomplete files, because the cluster has payments of {}', a.paid_micros)
    END AS warning
FROM balances b FULL JOIN accounts a USING (owner)
WHERE b.owner IS NOT NULL OR a.balance_micros != 0 OR a.paid_micros != 0
ORDER BY owner;
