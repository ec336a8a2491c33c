"""Runs the SQL in its argument with DuckDB, and prints the rows of the last statement as a JSON array."""

import sys

import duckdb

connection = duckdb.connect(config={"autoinstall_known_extensions": False})
connection.execute("SET TimeZone = 'UTC'")
rows = connection.sql(sys.argv[1]).query("result", "SELECT to_json(result)::VARCHAR FROM result").fetchall()
print("[" + ",".join(row for (row,) in rows) + "]")
