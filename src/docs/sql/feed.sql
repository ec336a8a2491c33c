-- The feed.
-- The view leaves out repeated rows, and the rows that a forced recovery has lost.
CREATE VIEW feed_files AS
FROM read_parquet('export/feed/v1/*/*.parquet', hive_partitioning = true, union_by_name = true);
CREATE VIEW feed AS
FROM feed_files f ANTI JOIN (FROM feed_files WHERE kind = 'gap') g
    ON f.shard = g.shard AND f.position >= g.position AND f.position < g.until_position AND f.kind != 'gap'
QUALIFY row_number() OVER (PARTITION BY date, shard, position) = 1;
