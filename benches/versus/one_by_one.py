"""The loads of regressions.py. librdkafka waits for each response, so the broker's work does not depend on its speed.

    one_by_one.py produce|fetch|commit ADDRESS TOPIC REQUESTS

A tenth as many requests precede the measured ones.
"""
import sys
import time
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from librdkafka import PATIENCE_SECONDS, mark, result

RECORD = bytes(1024)
# The broker must be idle before the next request, or the scheduler decides how often it polls its sockets.
PAUSE_SECONDS = 0.003
Step = Callable[[], None]


def produce(address: str, topic: str, _requests: int) -> Step:
    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "linger.ms": 0})

    def check(error: KafkaError | None, _record: Message) -> None:
        if error:
            raise KafkaException(error)

    def step() -> None:
        producer.produce(topic, RECORD, partition=0, on_delivery=check)
        if producer.flush(PATIENCE_SECONDS):
            raise TimeoutError("a record was not acknowledged")
    return step


def fetch(address: str, topic: str, requests: int) -> Step:
    """Each response has one stored batch, and the next request follows when that has been consumed."""
    write = produce(address, topic, requests)
    for _ in range(requests + 1):
        write()
    consumer = Consumer({"bootstrap.servers": address, "group.id": "unused", "enable.auto.commit": False,
                         "max.partition.fetch.bytes": len(RECORD), "queued.min.messages": 1, "fetch.queue.backoff.ms": 1})
    consumer.assign([TopicPartition(topic, 0, 0)])

    def step() -> None:
        record = consumer.poll(PATIENCE_SECONDS)
        if record is None or record.error():
            raise RuntimeError(f"no record was received: {record and record.error()}")
    return step


def commit(address: str, topic: str, requests: int) -> Step:
    consumer = Consumer({"bootstrap.servers": address, "group.id": "counted", "enable.auto.commit": False})
    consumer.subscribe([topic])
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not consumer.assignment():
        if time.monotonic() > deadline:
            raise TimeoutError("the consumer has no partition")
        consumer.poll(0.1)
    consumer.pause(consumer.assignment())
    offsets = iter(range(requests))

    def step() -> None:
        [committed] = consumer.commit(offsets=[TopicPartition(topic, 0, next(offsets))], asynchronous=False)
        if committed.error:
            raise KafkaException(committed.error)
    return step


def main(load: str, address: str, topic: str, count: str) -> None:
    requests = int(count)
    warm_up = requests // 10
    step = {"produce": produce, "fetch": fetch, "commit": commit}[load](address, topic, warm_up + requests)
    for _ in range(warm_up):
        step()
    mark("begin")
    for _ in range(requests):
        step()
        time.sleep(PAUSE_SECONDS)
    mark("end")
    result({"requests": requests})


if __name__ == "__main__":
    main(*sys.argv[1:])
