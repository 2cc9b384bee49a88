"""The applications of the migration suite that keep their own state beside the cluster's.

Each can `start` on a cluster and `stop`. After its last start, `verify` waits for its results and requires each exactly once.
"""
import json
import os
import pathlib

import harness
from checks import equal, true
from programs import Program
from support import CONFIGS, DOCUMENTED_ADDRESS, Cluster, eventually, java, lines_of, output_of, register, same_sequence, started


class Debezium:
    """Captures a MySQL table in a distributed Connect worker. It must recover its schema history at each start."""

    TOPIC = "shop.shop.stock"

    def __init__(self) -> None:
        self.port, self.rest_port = harness.free_port(), harness.free_port()
        self.programs = pathlib.Path(os.environ["MYSQL_BIN"])
        server = [str(self.programs / "mysqld"), "--no-defaults", f"--datadir={pathlib.Path('mysql').resolve()}",
                  *(["--user=root"] if os.geteuid() == 0 else [])]
        output_of(*server, "--initialize-insecure")
        self.database = started("mysql", [*server, "--bind-address=127.0.0.1", f"--port={self.port}", "--socket=mysql.sock",
                                          "--mysqlx=OFF", "--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0"])
        eventually("MySQL starts", lambda: any("ready for connections" in line for line in lines_of("mysql.log")), program=self.database)
        self.sql("CREATE DATABASE shop; CREATE TABLE shop.stock (id integer PRIMARY KEY)")
        self.rows = 0
        self.add_row()

    def sql(self, statements: str) -> None:
        output_of(str(self.programs / "mysql"), "--no-defaults", "--host=127.0.0.1", f"--port={self.port}", "--user=root",
                  input=statements)

    def add_row(self) -> None:
        self.sql(f"INSERT INTO shop.stock (id) VALUES ({self.rows})")
        self.rows += 1

    def start(self, cluster: Cluster) -> None:
        settings = (CONFIGS / "connect-worker.properties").read_text().replace("8083", str(self.rest_port))
        pathlib.Path("worker.properties").write_text(
            settings.replace(DOCUMENTED_ADDRESS, cluster.brokers)
            + f"offset.storage.partitions=2\nstatus.storage.partitions=1\nhistory.servers={cluster.brokers}\n"
            + "config.providers=file\nconfig.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n")
        self.worker = started("worker", java("org.apache.kafka.connect.cli.ConnectDistributed", "worker.properties",
                                             classes="DEBEZIUM_CLASSES"))

    def create_connector(self) -> None:
        """The connector is created once. After the migration, the worker finds it in its topic."""
        connector = {
            "connector.class": "io.debezium.connector.mysql.MySqlConnector", "topic.prefix": "shop", "database.include.list": "shop",
            "database.hostname": "127.0.0.1", "database.port": self.port, "database.user": "root", "database.server.id": 2,
            "schema.history.internal.kafka.topic": "shop-history",
            "schema.history.internal.kafka.bootstrap.servers": "${file:worker.properties:history.servers}",
            "schema.history.internal.kafka.query.timeout.ms": 60_000,
            "topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": -1,
            "exactly.once.support": "required", "openlineage.integration.enabled": "false"}
        eventually("the worker accepts the connector", lambda: register(self.rest_port, json.dumps(connector).encode()),
                   program=self.worker)

    def stop(self) -> None:
        self.worker.stop()

    def captured(self, cluster: Cluster) -> list[dict[str, object]]:
        return [json.loads(value)["after"] for partition in cluster.values(self.TOPIC) for value in partition]

    def verify(self, cluster: Cluster) -> None:
        def has_last_row() -> bool:
            true("couldn't be recovered" not in self.worker.log.read_text(), "Debezium cannot recover its schema history")
            return any(row["id"] == self.rows - 1 for row in self.captured(cluster))
        eventually("the last row is captured", has_last_row, program=self.worker)
        same_sequence([row["id"] for row in self.captured(cluster)], list(range(self.rows)), "the captured rows")


class Flink:
    """Copies `orders` to `invoices` exactly once, and moves with a savepoint."""

    job: Program

    def start(self, cluster: Cluster) -> None:
        savepoints = [path.resolve().as_uri() for path in pathlib.Path().glob("savepoints/*")]
        job = java("--add-opens=java.base/java.util=ALL-UNNAMED", "CopyJob", "2", *savepoints, classes="FLINK_CLASSES")
        self.job = started("flink", ["env", f"BROKERS={cluster.brokers}", *job])

    def stop(self) -> None:
        pathlib.Path("stop").touch()
        eventually("Flink stops with a savepoint", self.job.has_exited)
        pathlib.Path("stop").unlink()
        equal(len(list(pathlib.Path().glob("savepoints/*/_metadata"))), 1, "the number of savepoints")

    def verify(self, cluster: Cluster, orders: list[int]) -> None:
        eventually("the last invoices", lambda: len(cluster.values("invoices")[0]) >= len(orders), program=self.job)
        same_sequence(sorted(map(int, cluster.values("invoices")[0])), orders, "the invoices")
        true("InvalidPidMapping" not in self.job.log.read_text(), "a repeated commit of Flink was rejected")


class KafkaGo:
    """Reads `orders` in a group. This client delivers any control record that is not a transaction marker as a message."""

    reader: Program

    def start(self, cluster: Cluster) -> None:
        self.reader = started("kafka-go", [os.environ["KAFKA_GO_READER"], cluster.brokers, "orders"])

    def stop(self) -> None:
        self.reader.stop()

    def messages(self) -> list[str]:
        return [line.split(" ", 3)[3] for line in lines_of("kafka-go.log") if line.startswith("message ")]

    def verify(self, orders: list[int]) -> None:
        eventually("kafka-go reads the last orders", lambda: len(self.messages()) >= len(orders), program=self.reader)
        same_sequence(sorted(self.messages()), sorted(f'"{number}"' for number in orders), "the messages of kafka-go")
