"""PyIceberg, DuckDB and Spark, with their results in one form, and Java's REST catalog behind an unreliable proxy."""

import http.server
import math
import os
import pathlib
import subprocess
import threading
import urllib.error
import urllib.request
from typing import Any

import duckdb
import duckdb_extensions
import pyarrow
import pyarrow.parquet
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.table import CommitTableResponse, StaticTable, Table
from pyiceberg.table.update import update_table_metadata
from records import ERROR, Row

from checks import equal
from harness import DIRECT, Process, free_port, read_url
from harness.stores import ACCESS_KEY, SECRET_KEY

# The keys of the store are also in the environment, so that no engine looks for others.
os.environ.update(AWS_EC2_METADATA_DISABLED="true", SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_HOSTNAME="localhost")
CLIENT_SECRET = "catalog-secret"
# With the first tier alone, the default code cache fills up, and the JVM warns on standard output.
SPARK_OPTIONS = ["-Xmx2g", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=256m"]


def s3_properties(url: str) -> dict[str, str]:
    return {
        "s3.endpoint": url,
        "s3.access-key-id": ACCESS_KEY,
        "s3.secret-access-key": SECRET_KEY,
        "s3.path-style-access": "true",
        "client.region": "us-east-1",
    }


def normalized(value: Any) -> Any:
    """Omits nulls from structs, and makes NaN and errors comparable."""
    if isinstance(value, dict):
        return {key: ERROR if key == "kafka_error" else normalized(inner) for key, inner in value.items() if inner is not None}
    if isinstance(value, list):
        return [normalized(inner) for inner in value]
    return "NaN" if isinstance(value, float) and math.isnan(value) else value


def same_rows(found: pyarrow.Table, expected: list[Row], what: str) -> None:
    def place(row: Row) -> tuple[int, int]:
        return row["kafka_partition"], row["kafka_offset"]

    rows = sorted(normalized(found.to_pylist(maps_as_pydicts="strict")), key=place)
    wanted = sorted(normalized(expected), key=place)
    equal(len(rows), len(wanted), f"the number of rows {what}")
    for row, model in zip(rows, wanted, strict=True):
        for column in row.keys() | model.keys():
            equal(row.get(column), model.get(column), f"{column} of {place(model)} {what}")


def pyiceberg(location: str, condition: str = "true", s3: str | None = None) -> pyarrow.Table:
    properties = {**s3_properties(s3), "s3.region": "us-east-1"} if s3 else {}
    return StaticTable.from_metadata(location, properties).scan(condition).to_arrow()


class DirectoryCatalog(NoopCatalog):
    """Lets PyIceberg change a table in a local warehouse."""

    def open(self, location: pathlib.Path) -> Table:
        table = StaticTable.from_metadata(str(location.absolute()))
        return Table((location.name,), table.metadata, table.metadata_location, table.io, self)

    def commit_table(self, table: Table, requirements: Any, updates: Any) -> CommitTableResponse:
        metadata = update_table_metadata(table.metadata, updates)
        hint = pathlib.Path(table.metadata_location).with_name("version-hint.text")
        version = int(hint.read_text()) + 1
        path = hint.with_name(f"v{version}.metadata.json")
        path.write_text(metadata.model_dump_json())
        hint.write_text(str(version))
        return CommitTableResponse(metadata=metadata, metadata_location=str(path))


def duck(s3: str | None = None) -> duckdb.DuckDBPyConnection:
    connection = duckdb.connect(config={"autoinstall_known_extensions": False, "extension_directory": os.path.abspath("duckdb")})
    for extension in ("avro", "httpfs", "iceberg"):
        duckdb_extensions.import_extension(extension, con=connection)
        connection.load_extension(extension)
    connection.execute("SET TimeZone = 'UTC'")
    if s3:
        connection.execute(
            f"CREATE SECRET (TYPE s3, KEY_ID '{ACCESS_KEY}', SECRET '{SECRET_KEY}', ENDPOINT '{s3.removeprefix('http://')}', "
            "USE_SSL false, URL_STYLE 'path', REGION 'us-east-1')"
        )
    return connection


class Spark(Process):
    """Has the catalogs `directory` and `rest`."""

    def __init__(self, directory: pathlib.Path, rest: str, s3: str) -> None:
        super().__init__("Spark", pathlib.Path("spark.log"))
        catalogs = {
            "directory": {"type": "hadoop", "warehouse": str(directory)},
            "rest": {"type": "rest", "uri": rest, **s3_properties(s3)},
        }
        settings = [
            f"-Dspark.sql.catalog.{name}.{key}={value}"
            for name, keys in catalogs.items()
            for key, value in {**keys, "cache-enabled": "false"}.items()
        ]
        settings += [f"-Dspark.sql.catalog.{name}=org.apache.iceberg.spark.SparkCatalog" for name in catalogs]
        opened = [
            f"--add-opens=java.base/{package}=ALL-UNNAMED"
            for package in ("sun.nio.ch", "java.nio", "java.lang.invoke", "sun.util.calendar")
        ]
        self.launch(
            ["java", *SPARK_OPTIONS, *opened, *settings, "-cp", os.environ["SPARK_CLASSES"], "Statements"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def sql(self, statement: str) -> pyarrow.Table:
        assert self.child.stdin and self.child.stdout
        print(statement, file=self.child.stdin, flush=True)
        equal(self.child.stdout.readline().strip(), "done", f"the outcome of `{statement}`")
        return pyarrow.parquet.read_table("spark-result")


class RestCatalog(Process):
    def __init__(self, warehouse: str, s3: str) -> None:
        super().__init__("the REST catalog", pathlib.Path("catalog.log"))
        port = free_port()
        self.url = f"http://127.0.0.1:{port}"
        properties = [f"{key}={value}" for key, value in {**s3_properties(s3), "warehouse": warehouse}.items()]
        self.launch(
            ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", os.environ["CATALOG_CLASSES"], "CatalogServer", port, *properties]
        )

    def is_ready(self) -> bool:
        try:
            return bool(read_url(f"{self.url}/v1/config"))
        except OSError:
            return False


class Proxy(http.server.ThreadingHTTPServer):
    """Requires client credentials, revokes each token after 100 requests, and drops every seventh response to a change."""

    def __init__(self, upstream: str) -> None:
        super().__init__(("127.0.0.1", free_port()), Forwarder)
        self.upstream = upstream
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests = self.changes = self.dropped = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Workers are killed during their requests."""


class Forwarder(http.server.BaseHTTPRequestHandler):
    server: Proxy

    def do_GET(self) -> None:
        proxy = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        proxy.requests += 1
        token = f"token-{proxy.requests // 100}"
        if self.path == "/v1/oauth/tokens":
            return self.respond(*(200, b'{"access_token": "%s"}' % token.encode()) if CLIENT_SECRET.encode() in body else (401, b"{}"))
        if self.headers["Authorization"] != f"Bearer {token}":
            return self.respond(401, b'{"error": {"message": "%s is invalid"}}' % str(self.headers["Authorization"]).encode())
        try:
            response = DIRECT.open(
                urllib.request.Request(proxy.upstream + self.path, body or None, {"Content-Type": "application/json"}), timeout=60
            )
        except urllib.error.HTTPError as error:
            response = error
        proxy.changes += bool(body)
        if body and proxy.changes % 7 == 0:
            proxy.dropped += 1
        else:
            self.respond(response.status, response.read())

    do_POST = do_GET

    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass
