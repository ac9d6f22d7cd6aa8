"""Prints the `id` column of the table shop.orders as JSON: `iceberg_table.py CATALOG_PROPERTIES_AS_JSON`."""
import json
import sys

from pyiceberg.catalog import load_catalog

table = load_catalog("test", **json.loads(sys.argv[1])).load_table("shop.orders")
print(json.dumps(table.scan().to_arrow()["id"].to_pylist()))
