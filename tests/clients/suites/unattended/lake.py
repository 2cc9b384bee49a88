"""Reads the cluster's Iceberg tables with PyIceberg."""
from deployment import WAREHOUSE, Deployment
from pyiceberg.table import StaticTable

import harness
from applications import Records, same_records


def read_rows(deployment: Deployment, table: str) -> list[tuple[tuple[int, int], bytes]]:
    properties = {**deployment.lake, "s3.region": deployment.lake["client.region"]}
    rows = StaticTable.from_metadata(f"{WAREHOUSE}/{table}", properties).scan().to_arrow().to_pylist()
    return [((row["kafka_partition"], row["kafka_offset"]), row["kafka_value"].encode()) for row in rows]


def verify_table(deployment: Deployment, table: str, expected: Records) -> None:
    harness.wait_for_value(f"the number of rows of {table}", lambda: len(read_rows(deployment, table)), len(expected), every=2)
    same_records(dict(read_rows(deployment, table)), expected, f"rows of {table}")
