"""Follows docs/guides/migration.md: runs its shell blocks as written, to move applications from three Apache Kafka nodes to three
Milena nodes, while nodes of both are killed. A Milena node stands for the source's schema registry.
"""
import collections
import itertools
import os
import pathlib
import re
import threading
import time
from collections.abc import Callable, Sequence

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

import harness
from checks import check, equal, finish, has, true
from harness import kafka
from migrants import Debezium, Flink, KafkaGo
from programs import JAVA, Program
from support import Cluster, announce, eventually, java, output_of, same_sequence, started

GUIDE = (harness.ROOT / "docs" / "guides" / "migration.md").read_text()
CREATE, START, LIST, MOVE, PROMOTE, VERIFY, DELETE = re.findall(r"^```sh\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
SETTINGS = ["group.initial.rebalance.delay.ms=0", "group.min.session.timeout.ms=1000", "log.cleaner.backoff.ms=1000",
            "offsets.topic.num.partitions=2", "offsets.topic.replication.factor=3", "transaction.state.log.num.partitions=2",
            "transaction.state.log.replication.factor=3", "transaction.state.log.min.isr=2"]
PURCHASE = '{"type": "record", "name": "Purchase", "fields": [{"name": "number", "type": "long"}%s]}'
PURCHASES = SerializationContext("purchases", MessageField.VALUE)
CLICK_PARTITIONS, CLICK_BYTES, CLICKS_PER_STEP = 20, 1000, 10
CLICK_SEGMENT_BYTES = 128_000
TOPICS = 17
numbers = itertools.count()
clicks = itertools.count()
orders: list[int] = []
billed: list[int] = []
payments: list[bytes] = []
addresses: dict[bytes, bytes | None] = {}
words: collections.Counter[bytes] = collections.Counter()


class Loop(threading.Thread):
    """Repeats a step until `stop`, which raises the step's error if there was one."""

    def __init__(self, step: Callable[[], None], end: Callable[[], None] = lambda: None) -> None:
        super().__init__(daemon=True)
        self.step, self.end = step, end
        self.stopping = threading.Event()
        self.error: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping.wait(0.1):
                self.step()
            self.end()
        except Exception as error:
            self.error = error

    def stop(self) -> None:
        self.stopping.set()
        self.join(240)
        true(not self.is_alive() and self.error is None, f"an application failed: {self.error!r}")


def shop(cluster: Cluster, registry: str, more_fields: str = "") -> Loop:
    """Writes each order as text and as Avro, the addresses of a compacted topic, and the input of both word counts."""
    errors: list[object] = []
    producer = Producer({**cluster.settings, "enable.idempotence": True, "on_delivery": lambda error, _: error and errors.append(error)})
    serialize = AvroSerializer(SchemaRegistryClient({"url": registry}), PURCHASE % more_fields)

    def step() -> None:
        number = next(numbers)
        key, word = f"customer {number % 7}".encode(), f"word{number * number % 23}".encode()
        addresses[key] = f"street {number}".encode() if number % 5 else None
        producer.produce("purchases", serialize({"number": number}, PURCHASES), partition=number % 2)
        producer.produce("orders", str(number), partition=number % 2)
        producer.produce("addresses", addresses[key], key=key)
        producer.produce("words", word, partition=number % 2)
        producer.poll(0)
        orders.append(number)
        words[word] += 1
    return Loop(step, lambda: equal((producer.flush(200), errors), (0, []), "unsent records and errors"))


def website(cluster: Cluster) -> Loop:
    """Fills a topic beyond its retention limit, and then writes 100 kB/s to it. The partitions roll at different times."""
    producer = Producer({**cluster.settings, "enable.idempotence": True, "batch.size": 4 * CLICK_BYTES})

    def click(partition: int) -> None:
        producer.produce("clicks", str(next(clicks)).ljust(CLICK_BYTES), partition=partition)
        producer.poll(0)

    for partition in range(CLICK_PARTITIONS):
        for _ in range(CLICK_SEGMENT_BYTES * (4 * CLICK_PARTITIONS + partition) // CLICK_PARTITIONS // CLICK_BYTES):
            click(partition)
    equal(producer.flush(200), 0, "the unsent clicks")
    partitions = itertools.cycle(range(CLICK_PARTITIONS))

    def step() -> None:
        for partition in itertools.islice(partitions, CLICKS_PER_STEP):
            click(partition)
    return Loop(step, lambda: equal(producer.flush(200), 0, "the unsent clicks"))


def bank(cluster: Cluster) -> Loop:
    """Commits two of three transactions."""
    producer = Producer({**cluster.settings, "transactional.id": "bank", "transaction.timeout.ms": 200_000})
    producer.init_transactions(120)

    def step() -> None:
        number = next(numbers)
        values = [f"payment {number} {part}".encode() for part in range(3)]
        producer.begin_transaction()
        for value in values:
            producer.produce("payments", value)
        producer.flush(200)
        try:
            if number % 3:
                producer.commit_transaction(200)
                return payments.extend(values)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
        producer.abort_transaction(200)
    return Loop(step)


def billing(cluster: Cluster, registry: str) -> Loop:
    consumer = Consumer({**cluster.settings, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False,
                         "session.timeout.ms": 300_000})
    consumer.subscribe(["purchases"])
    deserialize = AvroDeserializer(SchemaRegistryClient({"url": registry}))

    def step() -> None:
        billed.extend(deserialize(it.value(), PURCHASES)["number"] for it in consumer.consume(1000, 0.1) if it.error() is None)

    def end() -> None:
        consumer.commit(asynchronous=False)
        consumer.close()
    return Loop(step, end)


def processors(cluster: Cluster) -> list[Program]:
    """Start Kafka Streams and Spark, each with the state of its last run."""
    at = ["env", f"BROKERS={cluster.brokers}"]
    streams = [*JAVA, "-cp", os.environ["STREAMS_CLASSES"], "WordCount", "words", "totals", "state", "session.timeout.ms=10000",
               "transaction.timeout.ms=20000"]
    opened = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("sun.nio.ch", "java.nio", "java.lang.invoke")]
    return [started("streams", [*at, *streams]), started("spark", [*at, *java(*opened, "SparkJobs", "alone")])]


def with_registry(directory: pathlib.Path | str, overrides: Sequence[str] = ()) -> harness.Milena:
    node = harness.Milena(directory, [*overrides, "milena.registry.enable=true"])
    node.overrides.append(f"milena.registry.listener=127.0.0.1:{node.port + 2}")
    return node


def registry_of(node: harness.Broker) -> str:
    return f"http://127.0.0.1:{node.port + 2}"


def shell(block: str) -> str:
    return output_of("bash", "-e", "-c", f"exec 2>&1\n{block}")


def throttle(bytes_per_second: int) -> None:
    shell(f"milena mirrors --alter --mirror old --mirror-property mirror.throttle={bytes_per_second}")


def restart(node: harness.Broker, seconds: float = 3) -> None:
    node.kill()
    time.sleep(seconds)
    node.start()


def latest(cluster: Cluster, topic: str) -> dict[bytes, bytes]:
    values = {it.key(): it.value() for partition in cluster.read(topic) for it in partition}
    return {key: value for key, value in values.items() if value is not None}


def wait_for_counts(cluster: Cluster, total: int) -> None:
    eventually("the counts of Streams", lambda: sum(map(len, cluster.read("totals"))) >= total, program=programs[0])
    eventually("the counts of Spark", lambda: sum(map(int, latest(cluster, "word-counts").values())) >= total, program=programs[1])


announce("Apache Kafka", kafka.VERSION)
harness.Kafka.jvm_options = ["-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
old_nodes = harness.Cluster("kafka", [*SETTINGS, "log.cleaner.dedupe.buffer.size=4194304", "log.retention.check.interval.ms=500"],
                            harness.Kafka)
new_nodes = harness.Cluster("milena", SETTINGS, with_registry)
old_registry = with_registry("registry")
harness.start(*old_nodes.nodes, *new_nodes.nodes, old_registry)
old, new = Cluster(old_nodes.addresses), Cluster(new_nodes.addresses)
pathlib.Path("bin").mkdir()
pathlib.Path("bin/milena").symlink_to(harness.milena_binary().resolve())
os.environ.update(PATH=f"{pathlib.Path('bin').resolve()}:{os.environ['PATH']}", KAFKA=old.brokers, REGISTRY=registry_of(old_registry),
                  MILENA_BOOTSTRAP_SERVER=new.brokers, SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_HOSTNAME="localhost")
for name, partitions in (("purchases", 2), ("orders", 2), ("invoices", 1), ("payments", 1), ("words", 2), ("totals", 2),
                         ("word-counts", 1)):
    old.create(name, partitions)
old.create("addresses", 1, {"cleanup.policy": "compact", "segment.ms": "2000", "min.cleanable.dirty.ratio": "0.01"})
old.create("clicks", CLICK_PARTITIONS, {"internal.segment.bytes": str(CLICK_SEGMENT_BYTES),
                                        "retention.bytes": str(2 * CLICK_SEGMENT_BYTES)})
# The purchases' schema does not get the first id, which a new registry would issue.
AvroSerializer(SchemaRegistryClient({"url": registry_of(old_registry)}), '"long"')(1, SerializationContext("other", MessageField.VALUE))
producers = [shop(old, registry_of(old_registry)), bank(old)]
consumer = billing(old, registry_of(old_registry))
programs = processors(old)
wait_for_counts(old, 50)
debezium, flink, kafka_go = Debezium(), Flink(), KafkaGo()
migrants = (debezium, flink, kafka_go)
for migrant in migrants:
    migrant.start(old)
debezium.create_connector()
debezium.verify(old)
debezium.sql("ALTER TABLE shop.stock ADD COLUMN amount integer DEFAULT 7")
producers += [Loop(debezium.add_row), website(old)]
eventually("the first invoices", lambda: bool(old.values("invoices")[0]), program=flink.job)

with check("the [migration guide](../guides/migration.md) copies a topic at its retention limit, five times as fast as its producer"):
    has(shell(CREATE), "Source cluster", "Created mirror old")
    throttle(5 * 10 * CLICKS_PER_STEP * CLICK_BYTES // len(new_nodes.nodes))
    has(shell(START), "Started mirror old")
    eventually("retention overtakes a partition",
               lambda: any("has overtaken the first copy" in node.log.read_text() for node in new_nodes.nodes))
    throttle(0)
    eventually("all topics are mirroring", lambda: f"\t{TOPICS} mirroring\t" in shell(LIST))

with check("it mirrors a live cluster while nodes of both are killed"):
    # A partition that has caught up must not fall behind the retention.
    old.configure("clicks", "retention.bytes", "-1")
    for node in (new_nodes.nodes[0], old_nodes.nodes[1], new_nodes.nodes[2]):
        restart(node)
        count = len(orders)
        eventually("orders are mirrored", lambda count=count: sum(Cluster(new.brokers).ends("orders")) > count)
    eventually("all topics are mirroring", lambda: f"\t{TOPICS} mirroring\t" in shell(LIST))

with check("a consumer group moves while its producers stay, and reads Avro records with Milena's registry"):
    consumer.stop()
    has(shell(MOVE), "Moved group billing")
    consumer = billing(new, registry_of(new_nodes.nodes[0]))
    count = len(orders)
    eventually("new orders are billed", lambda: len(billed) > count + 10)

with check("the promotion survives a kill, and the comparison finds both clusters equal"):
    # Flink stops while it has input, so that its savepoint contains a commit.
    for application in (*migrants, *producers, *programs):
        application.stop()
    killer = threading.Timer(1.5, restart, [new_nodes.nodes[1]])
    killer.start()
    has(shell(PROMOTE), f"Promoted {TOPICS} topics", "all records of the source")
    killer.join()
    has(shell(VERIFY), "The clusters are equal")
    old.connect()
    new.connect()
    topics = [name for name in old.admin.list_topics(timeout=30).topics if not name.startswith("__")]
    eventually("the end offsets", lambda: {name: new.ends(name) for name in topics}, {name: old.ends(name) for name in topics})

with check("idempotent and transactional producers, Kafka Streams and Spark resume with nothing lost or repeated"):
    for node in (*old_nodes.nodes, old_registry):
        node.kill()
    new.connect()
    count, paid = len(orders), len(payments)
    producers = [shop(new, registry_of(new_nodes.nodes[0]), ', {"name": "note", "type": "string", "default": ""}'), bank(new)]
    programs = processors(new)
    for migrant in migrants:
        migrant.start(new)
    debezium.add_row()
    eventually("more orders and payments", lambda: len(orders) > count + 50 and len(payments) > paid + 30)
    for application in producers:
        application.stop()
    wait_for_counts(new, words.total())
    eventually("the last orders are billed", lambda: len(billed) >= len(orders))
    consumer.stop()
    same_sequence(sorted(billed), orders, "the billed orders")
    same_sequence(new.values("payments")[0], payments, "the payments")
    equal(latest(new, "addresses"), {key: value for key, value in addresses.items() if value}, "the addresses")
    equal({key: int(value) for key, value in latest(new, "word-counts").items()}, dict(words), "the counts of Spark")
    totals = collections.defaultdict(list)
    for record in itertools.chain(*new.read("totals")):
        totals[record.key()].append(int.from_bytes(record.value(), "big"))
    equal(dict(totals), {word: list(range(1, count + 1)) for word, count in words.items()}, "the counts of Streams")

with check("Debezium recovers the schema history of MySQL in a distributed Connect worker, and captures each row once"):
    debezium.verify(new)
    equal(debezium.captured(new)[-1]["amount"], 7, "the column from the schema history")

with check("an exactly-once Flink job resumes from a savepoint that it took under load"):
    flink.verify(new, orders)

with check("a kafka-go group reads each record once, and nothing else"):
    kafka_go.verify(orders)
    has(shell(DELETE), "Deleted mirror old")

new_nodes.kill()
finish()
