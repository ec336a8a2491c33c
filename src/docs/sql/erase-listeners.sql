-- Erase them from one file.
-- It needs find-listeners.sql. Write the path of the file into read_parquet.
COPY (
    SELECT * REPLACE (if(listener IN (FROM hashes), NULL, listener) AS listener)
    FROM read_parquet('FILE', hive_partitioning = false)
) TO 'erased.parquet';
