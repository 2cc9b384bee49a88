"""A share consumer of scheduled records, and the checks of its deliveries."""
import contextlib
import time

from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer
from deployment import Deployment

import harness
from applications import Application, Records, same_records
from checks import equal

TOPIC = "reminders"
GROUP = "reminding"
DELAY_SECONDS = 15


class Reminders(Application):
    """Accepts each record."""

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.received: Records = {}
        self.confirmed: set[tuple[int, int]] = set()
        self.repeated: list[tuple[int, int]] = []
        # The records that arrived before their timestamps, and by how many seconds.
        self.early: list[tuple[tuple[int, int], float]] = []
        super().__init__("the share group", 0)

    def progress(self) -> int:
        return len(self.confirmed)

    def run(self) -> None:
        with ShareConsumer({**self.deployment.client("shop"), "group.id": GROUP, "share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([TOPIC])
            for _ in self.rounds():
                with contextlib.suppress(KafkaException):
                    self.process(consumer, [message for message in consumer.poll(0.2) if not message.error()])

    def process(self, consumer: ShareConsumer, messages: list[Message]) -> None:
        for message in messages:
            place, due = (message.partition(), message.offset()), message.timestamp()[1] / 1000
            self.received[place] = message.value()
            if place in self.confirmed:
                self.repeated.append(place)
            if (lead := due - time.time()) > 0:
                self.early.append((place, lead))
            consumer.acknowledge(message, AcknowledgeType.ACCEPT)
        stored = {result.partition for result, error in consumer.commit_sync(30.0).items() if error is None}
        self.confirmed |= {(message.partition(), message.offset()) for message in messages if message.partition() in stored}

    def verify(self, expected: Records) -> None:
        harness.wait_for_value("the number of delivered reminders", lambda: len(self.received), len(expected))
        self.finish()
        same_records(self.received, expected, "reminders")
        equal(self.repeated[:3], [], f"of {len(self.repeated)} reminders that returned after their acceptance was confirmed")
        equal(self.early[:3], [], f"of {len(self.early)} reminders that were early")
