"""Well-behaved librdkafka clients that must keep working beside an overload. Each repeats a round of work, and verifies its totals."""
import collections
import threading
import time
from collections.abc import Iterator, Sequence

from checks import applied, equal, true
from confluent_kafka import Consumer, KafkaError, Message, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from harness import CONSOLE, http
from .deployment import DEADLINE_SECONDS, Deployment

PARTITIONS = 3
ROUND_RECORDS = 30


def read_to_end(cluster: Deployment, topic: str, partitions: int) -> Iterator[Message]:
    """Return the committed records of a topic."""
    consumer = Consumer(cluster.client_config({"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True,
                                               "fetch.wait.max.ms": 20, "fetch.queue.backoff.ms": 10}))
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
    pending = set(range(partitions))
    last_message = time.monotonic()
    while pending:
        message = consumer.poll(0.5)
        if message is None:
            is_waiting = not cluster.has_unexpected_exit() and time.monotonic() - last_message < DEADLINE_SECONDS
            true(is_waiting, f"no further record from the partitions {pending} of {topic}")
            continue
        last_message = time.monotonic()
        if message.error() is None:
            yield message
        else:
            equal(message.error().code(), KafkaError._PARTITION_EOF, f"the error code ({message.error()})")
            pending.discard(message.partition())
    consumer.close()


class Worker(threading.Thread):
    """Repeats `round` until `end` is called or a round fails."""

    pause_seconds = 0.02

    def __init__(self, cluster: Deployment, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self.cluster = cluster
        self.rounds = 0
        self.error: Exception | None = None
        self.ending = threading.Event()

    def run(self) -> None:
        try:
            while not self.ending.wait(self.pause_seconds):
                self.round()
                self.rounds += 1
        except Exception as error:
            self.error = error

    def end(self) -> None:
        self.ending.set()

    def round(self) -> None:
        raise NotImplementedError

    def verify(self) -> None:
        """Check the stored state after the last round."""


class Writer(Worker):
    """A worker that writes consecutive numbers to a topic with the worker's name."""

    def __init__(self, cluster: Deployment, name: str, producer_config: dict[str, object] | None = None,
                 topic_config: dict[str, object] | None = None) -> None:
        super().__init__(cluster, name)
        cluster.create(name, PARTITIONS, topic_config)
        self.producer = Producer(cluster.client_config({"enable.idempotence": True, **(producer_config or {})}))

    def numbers(self) -> range:
        return range(self.rounds * ROUND_RECORDS, (self.rounds + 1) * ROUND_RECORDS)

    def write(self, key_count: int = ROUND_RECORDS, padding: int = 0) -> None:
        errors: list[KafkaError | None] = []
        for number in self.numbers():
            key = number % key_count
            self.producer.produce(self.name, str(number).ljust(padding), str(key), partition=key % PARTITIONS,
                                  on_delivery=lambda error, _: errors.append(error))
        self.producer.flush(DEADLINE_SECONDS)
        equal(errors, [None] * ROUND_RECORDS, "the delivery reports")


class Transactions(Writer):
    """Commits one transaction per round, with records and an offset."""

    def __init__(self, cluster: Deployment) -> None:
        super().__init__(cluster, "transactions", {"transactional.id": "transactions", "retry.backoff.ms": 20})
        self.consumer = Consumer(cluster.client_config({"group.id": self.name}))

    def round(self) -> None:
        if not self.rounds:
            self.producer.init_transactions(DEADLINE_SECONDS)
        self.producer.begin_transaction()
        self.write()
        offsets = [TopicPartition(self.name, 0, self.rounds + 1)]
        self.producer.send_offsets_to_transaction(offsets, self.consumer.consumer_group_metadata(), DEADLINE_SECONDS)
        self.producer.commit_transaction(DEADLINE_SECONDS)

    def verify(self) -> None:
        def values() -> list[int]:
            return sorted(int(message.value()) for message in read_to_end(self.cluster, self.name, PARTITIONS))
        expected = list(range(self.rounds * ROUND_RECORDS))
        # The markers of the last transaction are written after its commit has returned.
        self.cluster.wait("the last transaction is visible", lambda: len(values()) >= len(expected))
        equal(values(), expected, "the committed records")
        equal(self.consumer.committed([TopicPartition(self.name, 0)], DEADLINE_SECONDS)[0].offset, self.rounds, "the committed offset")


class GroupConsumer(Writer):
    """Writes records, receives exactly those as a member of a group, and commits its offsets."""

    def __init__(self, cluster: Deployment, protocol: str = "classic") -> None:
        super().__init__(cluster, f"{protocol}-group")
        self.consumer = Consumer(cluster.client_config({"group.id": self.name, "group.protocol": protocol, "enable.auto.commit": False,
                                                        "auto.offset.reset": "earliest"}))
        self.consumer.subscribe([self.name])

    def round(self) -> None:
        self.write()
        messages = self.consumer.consume(ROUND_RECORDS, DEADLINE_SECONDS)
        equal([str(message.error()) for message in messages if message.error()], [], "the consumer's errors")
        equal(sorted(int(message.value()) for message in messages), list(self.numbers()), "the received records")
        equal([offset.error for offset in self.consumer.commit(asynchronous=False) if offset.error], [], "the errors of the commit")

    def verify(self) -> None:
        committed = self.consumer.committed([TopicPartition(self.name, index) for index in range(PARTITIONS)], DEADLINE_SECONDS)
        equal(sum(partition.offset for partition in committed), self.rounds * ROUND_RECORDS, "the sum of the committed offsets")
        self.cluster.check_records(self.name, self.rounds * ROUND_RECORDS)


class ShareGroupConsumer(Writer):
    """Writes records, and receives and accepts exactly those as a member of a share group."""

    def __init__(self, cluster: Deployment, name: str = "share-group") -> None:
        super().__init__(cluster, name)
        reset = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
        group = ConfigResource(ResourceType.GROUP, name, incremental_configs=[reset])
        applied(cluster.admin.incremental_alter_configs([group]), DEADLINE_SECONDS, cluster.server)
        self.consumer: ShareConsumer | None = None

    def round(self) -> None:
        if self.consumer is None:
            self.consumer = ShareConsumer(self.cluster.client_config({"group.id": self.name, "fetch.wait.max.ms": 50}))
            self.consumer.subscribe([self.name])
        self.write()
        received: list[int] = []
        deadline = time.monotonic() + DEADLINE_SECONDS
        while len(received) < ROUND_RECORDS and time.monotonic() < deadline:
            for message in self.consumer.poll(0.5):
                equal(message.error(), None, "the share consumer's error")
                received.append(int(message.value()))
        equal(sorted(received), list(self.numbers()), "the received records")
        equal([error for error in self.consumer.commit_sync(30.0).values() if error], [], "the errors of the acknowledgements")


class CompactedTable(Writer):
    """Overwrites ten keys of a compacted topic."""

    KEYS = 10

    def __init__(self, cluster: Deployment) -> None:
        super().__init__(cluster, "table", topic_config={"cleanup.policy": "compact", "segment.bytes": 1 << 20,
                                                         "min.cleanable.dirty.ratio": 0.01})

    def round(self) -> None:
        self.write(self.KEYS, padding=25_000)

    def is_compacted(self) -> bool:
        return all(self.cluster.metric(node, "milena_cleanings_total") for node in self.cluster.nodes)

    def verify(self) -> None:
        written = self.rounds * ROUND_RECORDS
        by_key = collections.defaultdict(list)
        for message in read_to_end(self.cluster, self.name, PARTITIONS):
            by_key[message.key()].append(int(message.value()))
        equal(sorted(values[-1] for values in by_key.values()), list(range(written - self.KEYS, written)), "the latest values")
        true(sum(map(len, by_key.values())) < written, f"compaction removed none of {written} records")


class ConsoleUser(Worker):
    """Opens pages of the console, on each node in turn."""

    pause_seconds = 0.2

    def __init__(self, cluster: Deployment, paths: Sequence[str]) -> None:
        super().__init__(cluster, "console")
        self.paths = paths

    def round(self) -> None:
        node = self.cluster.nodes[self.rounds % len(self.cluster.nodes)]
        for path in self.paths:
            equal(http(node.bootstrap, CONSOLE, path)[0], 200, f"the status of {path}")
