"""Helpers for the ecosystem suites: the documented configurations, waits that notice a dead program, and broker kills."""
import os
import pathlib
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable
from typing import Any

from confluent_kafka import (OFFSET_BEGINNING, OFFSET_STORED, Consumer, ConsumerGroupTopicPartitions, IsolationLevel, KafkaError,
                             KafkaException, Message, Producer, TopicPartition)
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, OffsetSpec

import harness
from checks import control, equal, true
from harness import wait_for_value
from programs import BROKERS, IS_CLUSTER, JAVA, SOON_BACK, Program

CONFIGS = pathlib.Path(__file__).parent / "config"
# The address that stands for Milena in the documented configurations.
DOCUMENTED_ADDRESS = "localhost:9092"
WAIT_SECONDS = 240


def announce(program: str, version: str) -> None:
    """Print the first two columns of the suite's rows in the compatibility table."""
    print(f"program {program} | {version}", flush=True)


def jar_version(artifact: str) -> str:
    """Return the version of an artifact on the program's class path."""
    directory = pathlib.Path(os.environ["PROGRAM_CLASSES"].split(":")[-1]).parent
    (jar,) = directory.glob(f"{artifact}-[0-9]*.jar")
    return jar.stem.removeprefix(f"{artifact}-")


def configure(name: str, replacements: dict[str, str] | None = None) -> str:
    """Copy a documented configuration to the working directory, with this run's addresses and paths. Return its path."""
    text = (CONFIGS / name).read_text()
    for documented, actual in (replacements or {}).items():
        true(documented in text, f"{name} does not contain {documented}")
        text = text.replace(documented, actual)
    path = pathlib.Path(name).resolve()
    path.write_text(text.replace(DOCUMENTED_ADDRESS, BROKERS))
    return str(path)


def started(name: str, command: list[str]) -> Program:
    program = Program(name, command)
    program.start()
    return program


def java(*arguments: str, classes: str = "PROGRAM_CLASSES") -> list[str]:
    """Return the command that runs a class of the program under test. `classes` is the variable with its class path."""
    return [*JAVA, "-Xmx1g", "-cp", os.environ[classes], *arguments]


def output_of(*command: str, **options: Any) -> str:
    """Run a command to its end, and return its standard output. It must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False, **options)
    equal(done.returncode, 0, f"the status of {command[0]} ({(done.stdout + done.stderr)[-400:]})")
    return done.stdout


def lines_of(path: str) -> list[str]:
    """Return the complete lines of a file that a program is writing, or may not have created yet."""
    return pathlib.Path(path).read_text().split("\n")[:-1] if os.path.exists(path) else []


def eventually(what: str, observe: Callable[[], object], expected: object = True, program: Program | None = None) -> None:
    """Wait until `observe` returns `expected`. Kafka errors are retried, and the exit of `program` ends the wait."""
    def read() -> object:
        try:
            found = observe()
        except KafkaException as error:
            found = error
        if found != expected and program and program.has_exited():
            raise AssertionError(f"{program.name} exited with status {program.child.returncode}, see {program.log}")
        return found
    wait_for_value(what, read, expected, seconds=WAIT_SECONDS, every=0.3)


def register(port: int, connector: bytes) -> bool:
    """Submit the connector `shop` to a Kafka Connect worker. Return False while the worker is starting."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}/connectors/shop/config", connector,
                                     {"Content-Type": "application/json"}, method="PUT")
    try:
        urllib.request.urlopen(request, timeout=120).close()
        return True
    except urllib.error.HTTPError as error:
        true(error.code in (404, 409, 500, 503), f"the connector is rejected: {error.read()!r}")
    except OSError:
        pass
    return False


def same_sequence(found: list[Any], expected: list[Any], what: str) -> None:
    """Compare two long lists, and report the first difference."""
    for index, (one, other) in enumerate(zip(found, expected)):
        equal(one, other, f"{what}: item {index} of {len(found)} ({len(expected)} expected)")
    equal(len(found), len(expected), f"{what}: the number of items")


class Cluster:
    """The suite's own view of a cluster, through librdkafka. By default it is the server under test."""

    def __init__(self, brokers: str = BROKERS) -> None:
        self.brokers = brokers
        self.settings = {"bootstrap.servers": brokers, "log_level": 2, **SOON_BACK}
        self.connect()

    def connect(self, down: int = 0) -> None:
        """Make a new admin client, and wait until it sees all brokers but `down`.

        After a broker kill, an old client may never contact a coordinator again.
        """
        self.admin = AdminClient(self.settings)
        running = len(self.brokers.split(",")) - down
        eventually("the number of brokers", lambda: len(self.admin.list_topics(timeout=5).brokers), running)

    def create(self, topic: str, partitions: int, config: dict[str, str] | None = None) -> None:
        self.admin.create_topics([NewTopic(topic, partitions, config=config or {})])[topic].result(60)
        eventually(f"the partitions of {topic}", lambda: len(self.ends(topic)), partitions)

    def configure(self, topic: str, key: str, value: str) -> None:
        entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", topic, incremental_configs=[entry])
        self.admin.incremental_alter_configs([resource])[resource].result(60)

    def partitions(self, topic: str) -> list[int]:
        """Return the partitions of a topic, without creating it if it is missing."""
        found = self.admin.list_topics(timeout=30).topics.get(topic)
        return sorted(found.partitions) if found else []

    def ends(self, topic: str, isolation: IsolationLevel = IsolationLevel.READ_UNCOMMITTED) -> list[int]:
        """Return the high watermark of each partition, or its last stable offset for READ_COMMITTED."""
        wanted = {TopicPartition(topic, partition): OffsetSpec.latest() for partition in self.partitions(topic)}
        futures = self.admin.list_offsets(wanted, isolation_level=isolation, request_timeout=30) if wanted else {}
        return [futures[partition].result().offset for partition in wanted]

    def committed(self, group: str, topic: str) -> list[int]:
        """Return the group's offsets for a topic, in partition order."""
        offsets = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)], request_timeout=30)[group].result()
        return [offset for _, offset in sorted((it.partition, it.offset) for it in offsets.topic_partitions if it.topic == topic)]

    def commit(self, group: str, topic: str, offsets: list[int]) -> None:
        """Set the offsets of a group that has no members."""
        request = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, *position) for position in enumerate(offsets)])

        def errors() -> list[KafkaError]:
            result = self.admin.alter_consumer_group_offsets([request], request_timeout=30)[group].result()
            return [it.error for it in result.topic_partitions if it.error]

        eventually(f"the errors of the commit for {group}", errors, [])

    def write(self, topic: str, records: Iterable[dict[str, Any]]) -> None:
        """Write records, each given as the arguments of `Producer.produce`, and wait for their acknowledgements."""
        producer = Producer({**self.settings, "enable.idempotence": True})
        errors: list[KafkaError | None] = []
        for record in records:
            producer.produce(topic, **record, on_delivery=lambda error, _: errors.append(error))
        equal((producer.flush(WAIT_SECONDS), [error for error in errors if error]), (0, []), "unsent records and errors")

    def read(self, topic: str, group: str | None = None) -> list[list[Message]]:
        """Return the committed records of each partition, from the group's offsets (by default the start) to the end."""
        partitions = self.partitions(topic)
        consumer = Consumer({**self.settings, "group.id": group or "reader", "enable.auto.commit": False,
                             "auto.offset.reset": "earliest", "isolation.level": "read_committed", "enable.partition.eof": True,
                             "fetch.wait.max.ms": 100})
        consumer.assign([TopicPartition(topic, partition, OFFSET_STORED if group else OFFSET_BEGINNING) for partition in partitions])
        records: list[list[Message]] = [[] for _ in partitions]
        unfinished = set(partitions)
        deadline = time.monotonic() + WAIT_SECONDS
        while unfinished:
            true(time.monotonic() < deadline, f"the end of {topic} was not reached in partitions {unfinished}")
            for message in consumer.consume(1000, 0.1):
                if message.error() is None:
                    records[message.partition()].append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
        consumer.close()
        return records

    def values(self, topic: str) -> list[list[bytes]]:
        return [[message.value() for message in partition] for partition in self.read(topic)]

    def kill_leader(self, topic: str, progress: Callable[[], None]) -> None:
        """Kill the leader of the topic's first partition and restart it. `progress` waits for the program to continue.

        In a cluster, the program must continue while the broker is down.
        """
        leader = self.admin.list_topics(timeout=30).topics[topic].partitions[0].leader
        node = f" {leader}" if IS_CLUSTER else ""
        control(f"kill{node}")
        try:
            if IS_CLUSTER:
                self.connect(down=1)
                progress()
            else:
                # Long enough for the program to see connections refused.
                time.sleep(1)
        finally:
            control(f"start{node}")
            self.connect()
        if not IS_CLUSTER:
            progress()


def apache_kafka(*overrides: str) -> Cluster:
    """Start an Apache Kafka broker beside the server under test. It is killed when the suite ends."""
    os.environ["JDK_JAVA_OPTIONS"] = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1"
    server = harness.Kafka("apache-kafka", ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1",
                                            "transaction.state.log.num.partitions=1", *overrides])
    server.start()
    del os.environ["JDK_JAVA_OPTIONS"]
    return Cluster(server.bootstrap)
