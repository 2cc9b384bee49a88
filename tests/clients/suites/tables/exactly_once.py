"""Three engines return what a `read_committed` consumer sees, after kills, schema changes and maintenance, in three lakes."""

import dataclasses
import datetime
import decimal
import json
import os
import pathlib
import random
import time
from collections.abc import Callable

from engines import CLIENT_SECRET, Proxy, RestCatalog, Spark, duck, pyiceberg, s3_properties, same_rows
from records import COLUMNS, START, Generator, Row
from source import PARTITIONS, Source

import harness
from checks import check, equal, has, true
from harness.brokers import write_properties
from harness.stores import SECRET_KEY, Minio

ROUNDS = 70
TOPICS = ["avro", "protobuf", "json", "plain"]
THIRD_DAY = START + datetime.timedelta(days=2)
NAME = "a name whose first thirty letters are equal 00300"
# Conditions on the Avro table, and the column with the test that each equals.
FILTERS: dict[str, tuple[str, Callable[..., bool]]] = {
    "kafka_offset > 150": ("kafka_offset", lambda offset: offset > 150),
    f"kafka_timestamp >= '{THIRD_DAY.isoformat()}'": ("kafka_timestamp", lambda at: at >= THIRD_DAY),
    "small < -50": ("small", lambda small: small < -50),
    "price < -30.00": ("price", lambda price: price < -30),
    "mid > 200000000.000": ("mid", lambda mid: mid > 200_000_000),
    "big < -1.0000": ("big", lambda big: big < decimal.Decimal(-1)),
    f"name >= '{NAME}'": ("name", lambda name: name >= NAME),
    "day < '1970-01-01'": ("day", lambda day: day.year < 1970),
    "flag = false": ("flag", lambda flag: not flag),
    "extra IS NOT NULL": ("extra", lambda extra: True),
    "address.city = 'city 4'": ("address", lambda address: address["city"] == "city 4"),
}


@dataclasses.dataclass
class Lake:
    name: str
    options: list[str]
    # Return a table's name in Spark, and its location for the other engines.
    in_spark: Callable[[str], str]
    location: Callable[[str], str]


class Scenario:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.store = Minio(pathlib.Path("minio").absolute())
        self.store.start()
        self.store.create_bucket("lake")
        self.catalog = RestCatalog("s3://lake/rest", self.store.url)
        self.proxy = Proxy(self.catalog.url)
        directory = pathlib.Path("lake").absolute()
        self.spark = Spark(directory, self.catalog.url, self.store.url)
        self.nodes = harness.form(
            "source",
            ["broker,controller"] * 3,
            {
                "default.replication.factor": "3",
                "min.insync.replicas": "2",
                "transaction.state.log.num.partitions": "1",
                "log.retention.ms": "-1",
                "offsets.topic.num.partitions": "1",
                "broker.session.timeout.ms": "3000",
                "milena.registry.enable": "true",
                "milena.registry.listener": "127.0.0.1:0",
            },
        )
        self.brokers = ",".join(node.bootstrap for node in self.nodes)
        self.milena("topics", "create", *TOPICS, "-p", PARTITIONS)
        self.source = Source(self.brokers, Generator(registry_url(self.nodes[0]), seed))
        keys = s3_properties(self.store.url)
        write_properties(pathlib.Path("s3.properties"), keys)
        write_properties(pathlib.Path("rest.properties"), {**keys, "uri": self.proxy.url, "credential": f"milena:{CLIENT_SECRET}"})
        self.lakes = [
            Lake("a directory", ["--warehouse", "lake"], lambda topic: f"directory.{topic}", lambda topic: f"{directory}/{topic}"),
            Lake(
                "S3",
                ["--warehouse", "s3://lake/bare", "--lake-config", "s3.properties"],
                self.register,
                lambda topic: f"s3://lake/bare/{topic}",
            ),
            Lake(
                "a REST catalog",
                ["--warehouse", "s3://lake/rest", "--lake-config", "rest.properties"],
                lambda topic: f"rest.kafka.{topic}",
                lambda topic: json.loads(harness.read_url(f"{self.catalog.url}/v1/namespaces/kafka/tables/{topic}"))["metadata-location"],
            ),
        ]
        self.workers = [(harness.Process("worker", pathlib.Path(f"worker-{index}.log")), lake) for index, lake in enumerate(self.lakes * 2)]
        self.catalog.wait_until_ready()

    def milena(self, *arguments: object) -> str:
        return harness.milena(*arguments, "--bootstrap-server", self.brokers, seconds=180).text

    def register(self, topic: str) -> str:
        """Without a catalog, Spark reads S3 only through Hadoop's connector."""
        version = self.store.request(f"/lake/bare/{topic}/metadata/version-hint.text")
        self.spark.sql(f"CALL rest.system.register_table('kafka.bare_{topic}', 's3://lake/bare/{topic}/metadata/v{version}.metadata.json')")
        return f"rest.kafka.bare_{topic}"

    def restart(self, worker: harness.Process, lake: Lake) -> None:
        true(worker.process is None or not worker.has_exited(), f"a worker has exited: {worker.process and worker.output()[-400:]}")
        worker.kill()
        worker.launch(
            [
                harness.milena_binary(),
                "tables",
                "sync",
                "|".join(TOPICS),
                *lake.options,
                "--columns",
                COLUMNS,
                "--commit-interval",
                "100ms",
                "--bootstrap-server",
                self.brokers,
            ]
        )

    def has_snapshot(self, table: str) -> bool:
        return self.spark.sql(f"SELECT operation FROM {table}.snapshots").num_rows > 0

    def maintain_with_spark(self) -> None:
        """Leaves no snapshot of a worker, so that only the table's property has the offsets."""
        tables = {"directory": "directory.avro", "rest": "rest.kafka.avro"}
        harness.wait_until("both tables have rows", lambda: all(map(self.has_snapshot, tables.values())))
        for worker, _ in self.workers:
            worker.pause()
        for catalog, table in tables.items():
            self.spark.sql(f"CALL {catalog}.system.rewrite_data_files(table => '{table}', options => map('rewrite-all', 'true'))")
            self.spark.sql(
                f"CALL {catalog}.system.expire_snapshots(table => '{table}', older_than => TIMESTAMP '2999-01-01', retain_last => 1)"
            )
            equal(
                self.spark.sql(f"SELECT operation FROM {table}.snapshots").to_pylist(),
                [{"operation": "replace"}],
                "the remaining snapshots",
            )
        for worker, _ in self.workers:
            worker.resume()

    def write_under_faults(self) -> None:
        for entry in self.workers:
            self.restart(*entry)
        for number in range(ROUNDS):
            self.source.generator.is_new = number > ROUNDS // 2 and number % 5 > 0
            if number == ROUNDS // 2 + 1:
                self.source.generator.registry = registry_url(self.nodes[0])
            if number == ROUNDS // 4:
                self.maintain_with_spark()
            victim = self.nodes[number % 3] if number in (10, 50, 60) else None
            if victim:
                victim.kill()
            self.source.write(10, commits=number % 6 != 3)
            time.sleep(self.random.uniform(0.2, 0.7))
            self.restart(*self.random.choice(self.workers))
            if victim:
                victim.start()
        for worker, _ in self.workers:
            worker.kill()

    def compare(self, lake: Lake, expected: dict[str, list[Row]]) -> None:
        duckdb = duck(self.store.url)
        names = {topic: lake.in_spark(topic) for topic in TOPICS}
        engines = {
            "PyIceberg": lambda topic, condition: pyiceberg(lake.location(topic), condition, self.store.url),
            "DuckDB": lambda topic, condition: duckdb.sql(
                f"FROM iceberg_scan('{lake.location(topic)}') WHERE {condition}"
            ).to_arrow_table(),
            "Spark": lambda topic, condition: self.spark.sql(f"SELECT * FROM {names[topic]} WHERE {condition}"),
        }
        for engine, query in engines.items():
            with check(f"{engine} returns the committed records of each format from {lake.name}, also with filters"):
                for topic in TOPICS:
                    same_rows(query(topic, "true"), as_read_by(engine, topic, expected[topic]), f"in {topic}")
                for condition, (column, matches) in FILTERS.items():
                    rows = [row for row in expected["avro"] if row.get(column) is not None and matches(row[column])]
                    true(0 < len(rows) < len(expected["avro"]), f"{condition} selects some rows")
                    same_rows(query("avro", condition), as_read_by(engine, "avro", rows), f"where {condition}")


def as_read_by(engine: str, topic: str, rows: list[Row]) -> list[Row]:
    """PyIceberg 0.12 turns a null list of structs into an empty one, whoever has written it."""
    lists = {"avro": {"items": []}, "protobuf": {"parts": []}}.get(topic, {}) if engine == "PyIceberg" else {}
    return [{**lists, **row} for row in rows]


def registry_url(node: harness.Node) -> str:
    return node.output().split("schema registry is served at ")[1].split()[0].rstrip("/;,")


def run() -> None:
    scenario = Scenario(int(os.environ.get("SEED", "1")))
    with check("two workers in each lake continue through kills, lost commit responses and a compaction by Spark"):
        scenario.write_under_faults()
        true(scenario.proxy.dropped > 10, "commit responses were dropped")
    expected = {topic: scenario.source.rows(topic) for topic in TOPICS}
    for lake in scenario.lakes:
        with check(f"tables verify finds each record once in {lake.name}, whose files have been compacted"):
            scenario.milena("tables", "sync", *TOPICS, *lake.options, "--until-end")
            verdicts = scenario.milena("tables", "verify", *TOPICS, *lake.options)
            has(verdicts, *(f"{topic}: {len(rows)} equal, 0 different, 0 no longer" for topic, rows in expected.items()))
            snapshots = (
                duck(scenario.store.url).sql(f"SELECT count(*) FROM iceberg_snapshots('{lake.location('protobuf')}')").fetchall()[0][0]
            )
            manifests = duck(scenario.store.url).sql(
                f"SELECT count(DISTINCT manifest_path) FROM iceberg_metadata('{lake.location('protobuf')}')"
            )
            true(manifests.fetchall()[0][0] <= 16 < snapshots, f"the manifests of {snapshots} snapshots were merged")
        scenario.compare(lake, expected)
    with check("no log of a worker has a credential"):
        logs = "".join(worker.log.read_text() for worker, _ in scenario.workers)
        true(all(secret not in logs for secret in (SECRET_KEY, CLIENT_SECRET, "token-")), "a credential was logged")
    for process in (scenario.spark, scenario.catalog, scenario.store, *scenario.nodes):
        process.kill()
