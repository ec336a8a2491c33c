-- Erase them from one file.
-- It needs find-listeners.sql. Write the path of the file into read_parquet. Only decisions have a request_id.
COPY (
    SELECT if(listener IN (FROM hashes) AND alias(COLUMNS(*)) IN ('listener', 'request_id'), NULL, COLUMNS(*)) AS '\0'
    FROM read_parquet('FILE', hive_partitioning = false)
) TO 'erased.parquet';
