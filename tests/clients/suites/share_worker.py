"""The librdkafka worker of share_support.py, which describes its output. It runs until it is killed. Arguments: GROUP TOPIC."""
import os
import sys
import time

from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer


def decide(message: Message) -> AcknowledgeType:
    if message.value() == b"timed":
        print("late", int(time.time() * 1000) - message.timestamp()[1], flush=True)
    if message.value() == b"query" and os.path.exists("outage"):
        return AcknowledgeType.RELEASE
    if message.value() == b"reject":
        return AcknowledgeType.REJECT
    if message.value() == b"poison" or message.value() == b"retry" and message.delivery_count() == 1:
        return AcknowledgeType.RELEASE
    return AcknowledgeType.ACCEPT


def report(event: str, message: Message) -> None:
    sys.stdout.write(f"{event} {message.partition()} {message.offset()} {message.delivery_count()}\n")
    sys.stdout.flush()


def process(consumer: ShareConsumer) -> None:
    accepted = []
    for message in consumer.poll(1):
        if message.error():
            print("error", message.error(), flush=True)
            continue
        decision = decide(message)
        report(decision.name.lower(), message)
        consumer.acknowledge(message, decision)
        if decision == AcknowledgeType.ACCEPT:
            accepted.append(message)
    stored = {partition.partition for partition, error in consumer.commit_sync(10.0).items() if error is None}
    for message in accepted:
        if message.partition() in stored:
            report("confirmed", message)


def main(group: str, topic: str) -> None:
    consumer = ShareConsumer({"bootstrap.servers": os.environ["BROKERS"], "group.id": group, "max.poll.records": 20,
                              "share.acknowledgement.mode": "explicit", "reconnect.backoff.max.ms": 500, "log_level": 0})
    consumer.subscribe([topic])
    while True:
        try:
            process(consumer)
        except KafkaException as error:
            print("error", error, flush=True)
            time.sleep(0.1)


main(*sys.argv[1:])
