"""librdkafka applications that run through faults, and remember what the brokers have acknowledged."""
import contextlib
import itertools
import threading
import time
from collections.abc import Iterator, Mapping
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from checks import equal, true
from harness import retry_read
from retriable import retried

# When all brokers are down, the default recovery strategy can stall librdkafka; see docs/reference/compatibility.md.
PATIENT = {"metadata.recovery.strategy": "none", "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "log_level": 0}
# Values by partition and offset.
Records = dict[tuple[int, int], bytes]
# librdkafka reports no offset for a batch that only the response to a later one has acknowledged. These numbers stand in.
UNKNOWN_OFFSETS = itertools.count(-1, -1)


def read_topic(client: Mapping[str, Any], topic: str, partitions: int) -> Records:
    """Return the committed records from offset 0."""
    consumer = Consumer({**client, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
                         "auto.offset.reset": "error"})
    found, unfinished = {}, set(range(partitions))
    with contextlib.closing(consumer):
        consumer.assign([TopicPartition(topic, it, 0) for it in unfinished])
        while unfinished:
            message = consumer.poll(60)
            true(message is not None, f"partitions {unfinished} of {topic} did not end")
            if not message.error():
                found[message.partition(), message.offset()] = message.value()
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
    return found


def with_offsets(expected: Records, found: Records) -> Records:
    """Give each record with an unknown offset that of an equal record which no other has claimed."""
    unclaimed = {(place[0], value): place for place, value in found.items() if place not in expected}
    return {unclaimed.pop((place[0], value), place) if place[1] < 0 else place: value for place, value in expected.items()}


def same_records(found: Records, expected: Records, what: str) -> None:
    expected = with_offsets(expected, found)
    different = sorted(set(found.items()) ^ set(expected.items()))
    equal([(key, value[:20], key in found) for key, value in different[:3]], [], f"of {len(different)} lost, changed or repeated {what}")


class Application:
    """Calls `run` in a thread of its own."""

    def __init__(self, name: str, pause_seconds: float) -> None:
        self.name = name
        self.pause_seconds = pause_seconds
        self.errors: list[str] = []
        self.ending = threading.Event()
        self.thread = threading.Thread(target=self.run_and_report, daemon=True)
        self.thread.start()

    def run(self) -> None:
        raise NotImplementedError

    def progress(self) -> int:
        """Return the number of completed operations."""
        raise NotImplementedError

    def run_and_report(self) -> None:
        try:
            self.run()
        except Exception as error:
            self.errors.append(repr(error))
            raise

    def rounds(self) -> Iterator[int]:
        """Count from 1 with a pause before each number, until the application ends."""
        return itertools.takewhile(lambda _: not self.ending.wait(self.pause_seconds), itertools.count(1))

    def finish(self) -> None:
        self.ending.set()
        self.thread.join(150)
        equal(self.errors, [], f"the errors of {self.name}")
        true(not self.thread.is_alive(), f"{self.name} does not end")


class Writer(Application):
    """An idempotent producer, which writes ten records in each round. Their timestamps are `delay_seconds` ahead."""

    def __init__(self, client: Mapping[str, Any], topic: str, partitions: int, pause_seconds: float, delay_seconds: float = 0) -> None:
        self.delay_seconds = delay_seconds
        self.client = client
        self.topic = topic
        self.partitions = partitions
        self.acknowledged: Records = {}
        super().__init__(f"the producer of {topic}", pause_seconds)

    def progress(self) -> int:
        return len(self.acknowledged)

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(str(error))
        else:
            offset = message.offset()
            self.acknowledged[message.partition(), next(UNKNOWN_OFFSETS) if offset is None else offset] = message.value()

    def run(self) -> None:
        producer = Producer({**self.client, "enable.idempotence": True, "linger.ms": 0, "queue.buffering.max.messages": 500})
        for turn in self.rounds():
            for number in range(10 * turn, 10 * turn + 10):
                with contextlib.suppress(BufferError):
                    producer.produce(self.topic, b"%d " % number + b"x" * (number % 900), partition=number % self.partitions,
                                     timestamp=int((time.time() + self.delay_seconds) * 1000), on_delivery=self.delivered)
            producer.poll(0)
        equal(producer.flush(120), 0, "the number of records without an outcome")

    def verify(self) -> None:
        same_records(read_topic(self.client, self.topic, self.partitions), self.acknowledged, f"records of {self.topic}")


class Ledger(Application):
    """Each transaction writes its number to the partitions of `ledger`, and commits it as an offset. Every fifth is aborted."""

    PARTITIONS = 3

    def __init__(self, client: Mapping[str, Any], pause_seconds: float) -> None:
        self.client = client
        self.group = Consumer({**client, "group.id": "billing"})
        self.committed: list[int] = []
        super().__init__("the transactional producer", pause_seconds)

    def progress(self) -> int:
        return len(self.committed)

    def run(self) -> None:
        producer = Producer({**self.client, "transactional.id": "ledger", "transaction.timeout.ms": 300_000})
        retried(producer.init_transactions)
        for number in self.rounds():
            producer.begin_transaction()
            try:
                for partition in range(self.PARTITIONS):
                    producer.produce("ledger", b"%d" % number, partition=partition)
                offsets = [TopicPartition("ledger", 0, number)]
                retried(lambda it=offsets: producer.send_offsets_to_transaction(it, self.group.consumer_group_metadata()))
                # An abort would wait for the timeout of a request that is in flight during a power loss.
                producer.flush()
                if number % 5:
                    retried(producer.commit_transaction)
                    self.committed.append(number)
                    continue
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
            retried(producer.abort_transaction)

    def verify(self) -> None:
        found = read_topic(self.client, "ledger", self.PARTITIONS)
        for partition in range(self.PARTITIONS):
            equal([int(found[it]) for it in sorted(found) if it[0] == partition], self.committed, f"the transactions in {partition}")
        stored, = retry_read(lambda: self.group.committed([TopicPartition("ledger", 0)], 60))
        equal(stored.offset, self.committed[-1], "the offset of the group")
        self.group.close()
