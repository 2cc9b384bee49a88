"""Copies a topic with librdkafka until it is killed, committing each batch and its offsets in a transaction. Arguments: FROM
TO.
"""
import faulthandler
import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

# Without the last setting, a producer that loses all its connections discards the brokers it knows.
COMMON = {"bootstrap.servers": os.environ["BROKERS"], "reconnect.backoff.max.ms": 500, "metadata.recovery.strategy": "none"}
# Longer than the timeout of any client call below.
STUCK_SECONDS = 20


class Watch(threading.Thread):
    """Restarts the program when a call does not return, and logs which call it was. `copiers.py` counts those lines."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.enter("start")

    def enter(self, call: str) -> None:
        self.call, self.last = call, time.monotonic()

    def run(self) -> None:
        while time.monotonic() - self.last < STUCK_SECONDS:
            time.sleep(1)
        print(f"stalled in {self.call}", file=sys.stderr, flush=True)
        faulthandler.dump_traceback()
        os.execv(sys.executable, [sys.executable, *sys.argv])


def copy(consumer, producer, to):
    """Copy until an error occurs. The caller then starts again with new clients."""
    watch.enter("init_transactions")
    producer.init_transactions(10)
    while True:
        watch.enter("consume")
        messages = [message for message in consumer.consume(100, 0.1) if message.error() is None]
        if not messages:
            continue
        producer.begin_transaction()
        offsets = {}
        for message in messages:
            producer.produce(to, message.value(), message.key(), partition=message.partition())
            offsets[message.partition()] = TopicPartition(message.topic(), message.partition(), message.offset() + 1)
        watch.enter("send_offsets_to_transaction")
        producer.send_offsets_to_transaction(list(offsets.values()), consumer.consumer_group_metadata(), 10)
        watch.enter("commit_transaction")
        producer.commit_transaction(10)


source, to = sys.argv[1:]
watch = Watch()
watch.start()
while True:
    consumer = Consumer({**COMMON, "group.id": to, "isolation.level": "read_committed", "enable.auto.commit": False,
                         "auto.offset.reset": "earliest", "session.timeout.ms": 3000, "heartbeat.interval.ms": 500})
    consumer.subscribe([source])
    try:
        copy(consumer, Producer({**COMMON, "transactional.id": to, "linger.ms": 2}), to)
    except KafkaException as error:
        print(f"restarting after error: {error}", file=sys.stderr, flush=True)
    watch.enter("close")
    consumer.close()
