"""librdkafka and Kafka's Java client behind one interface, for the tiering suite."""
import dataclasses
import os
import random
import subprocess
import time
import zlib
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from checks import equal, true
from programs import JAVA, SOON_BACK

VALUE_BYTES = 8000
QUIET = {"log_level": 2, **SOON_BACK}


class Record(NamedTuple):
    offset: int
    timestamp: int
    crc: int


@dataclasses.dataclass
class Partition:
    """A partition, and the records whose writes were acknowledged."""

    brokers: str
    topic: str
    index: int
    records: list[Record] = dataclasses.field(default_factory=list)
    aborted: set[Record] = dataclasses.field(default_factory=set)

    def add(self, records: list[Record], count: int, outcomes: list[str]) -> None:
        """Remember `count` records for each outcome."""
        equal(len(records), count * len(outcomes), "the number of acknowledged records")
        self.records.extend(records)
        self.aborted.update(record for at, record in enumerate(records) if outcomes[at // count] == "abort")

    def expected(self, start: int, isolation: str) -> list[Record]:
        hidden = self.aborted if isolation == "read_committed" else set()
        return sorted(record for record in self.records if record.offset >= start and record not in hidden)


def record_of(message: Message) -> Record:
    return Record(message.offset(), message.timestamp()[1], zlib.crc32(message.value()))


class Librdkafka:
    name = "librdkafka"

    def __init__(self) -> None:
        self.random = random.Random(1)

    def write(self, partition: Partition, count: int, outcomes: list[str]) -> None:
        """Write `count` records for each outcome: commit, abort, or plain for no transaction."""
        transactional = "plain" not in outcomes
        mode = {"transactional.id": "librdkafka"} if transactional else {"enable.idempotence": True}
        producer = Producer({"bootstrap.servers": partition.brokers, "batch.size": 100_000, **mode, **QUIET})
        reports: list[tuple[KafkaError | None, Message]] = []
        if transactional:
            producer.init_transactions(60)
        # Without this request, the producer discovers the topic only after a second.
        producer.list_topics(partition.topic, 30)
        for outcome in outcomes:
            if transactional:
                producer.begin_transaction()
            for _ in range(count):
                producer.produce(partition.topic, self.random.randbytes(VALUE_BYTES), partition=partition.index,
                                 on_delivery=lambda *report: reports.append(report))
                time.sleep(0.002)
            equal(producer.flush(90), 0, "the number of unacknowledged records")
            if outcome == "commit":
                producer.commit_transaction(60)
            elif outcome == "abort":
                producer.abort_transaction(60)
        equal([error for error, _ in reports if error], [], "the list of delivery errors")
        partition.add([record_of(message) for _, message in reports], count, outcomes)

    def consumer(self, partition: Partition, isolation: str = "read_uncommitted") -> Consumer:
        return Consumer({"bootstrap.servers": partition.brokers, "group.id": "readers", "enable.auto.commit": False,
                         "isolation.level": isolation, "auto.offset.reset": "error", "enable.partition.eof": True,
                         "check.crcs": True, "fetch.wait.max.ms": 50, **QUIET})

    def read(self, partition: Partition, start: int, end: int, isolation: str) -> list[Record]:
        consumer = self.consumer(partition, isolation)
        consumer.assign([TopicPartition(partition.topic, partition.index, start)])
        records = []
        try:
            while True:
                message = consumer.poll(60)
                true(message is not None, f"the consumer is stuck after {len(records)} records")
                if message.error() is None:
                    records.append(record_of(message))
                elif message.error().code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(message.error())
                elif message.offset() >= end:
                    return records
        finally:
            consumer.close()

    def offsets(self, partition: Partition, *timestamps: int) -> list[int]:
        consumer = self.consumer(partition)
        queries = [TopicPartition(partition.topic, partition.index, timestamp) for timestamp in timestamps]
        offsets = [consumer.offsets_for_times([query], 60)[0].offset for query in queries]
        consumer.close()
        return offsets


class Java:
    """Runs commands in one JVM, which exits when its input is closed. See TieringClient.java."""

    name = "Java"

    def __init__(self) -> None:
        self.process = subprocess.Popen([*JAVA, "-cp", os.environ["SUITE_CLASSES"], "TieringClient"], text=True,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def call(self, command: str, partition: Partition, *arguments: object) -> list[str]:
        print(command, partition.brokers, partition.topic, partition.index, *arguments, file=self.process.stdin, flush=True)
        # The client's log shares the standard output.
        for line in self.process.stdout:
            true(not line.startswith("error "), f"Java: {line}")
            if line.startswith("ok "):
                return line.split()[1:]
        raise RuntimeError("the JVM has exited")

    def records(self, command: str, partition: Partition, *arguments: object) -> list[Record]:
        return [Record(*map(int, word.split(":"))) for word in self.call(command, partition, *arguments)]

    def write(self, partition: Partition, count: int, outcomes: list[str]) -> None:
        partition.add(self.records("write", partition, count, *outcomes), count, outcomes)

    def read(self, partition: Partition, start: int, end: int, isolation: str) -> list[Record]:
        return self.records("read", partition, start, end, isolation)

    def offsets(self, partition: Partition, *timestamps: int) -> list[int]:
        return [int(word) for word in self.call("offsets", partition, *timestamps)]
