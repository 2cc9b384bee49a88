"""The applications of the unattended cluster, and the checks of what they were promised."""
import contextlib
import http.client
import json
import pathlib
from collections.abc import Mapping
from typing import Any

import reminders
import webhooks
from confluent_kafka import Consumer, KafkaError, Producer
from deployment import Deployment

import harness
from applications import PATIENT, Application, Ledger, Records, Writer, read_topic, same_records
from checks import BOOTSTRAP, equal, true

PARTITIONS = 6
PAUSE_SECONDS = 0.25
TIERED = "--config remote.storage.enable=true --config local.retention.ms=20000 --config segment.ms=30000"
UNFLUSHED = f"--config flush.messages={2**63 - 1}"
TABLE = "--config milena.table.enable=true"


class Reader(Application):
    """The only member of a consumer group. It may receive a record again."""

    def __init__(self, client: Mapping[str, Any], topics: list[str]) -> None:
        self.client = client
        self.received: dict[str, Records] = {topic: {} for topic in topics}
        super().__init__("the consumer group", 0)

    def progress(self) -> int:
        return sum(map(len, self.received.values()))

    def run(self) -> None:
        consumer = Consumer({**self.client, "group.id": "shipping", "group.protocol": "consumer", "auto.offset.reset": "earliest",
                             "check.crcs": True})
        with contextlib.closing(consumer):
            consumer.subscribe(list(self.received))
            for _ in self.rounds():
                for message in consumer.consume(1000, 0.2):
                    if not message.error():
                        key = message.partition(), message.offset()
                        equal(self.received[message.topic()].setdefault(key, message.value()), message.value(), f"the record {key}")
                    elif message.error().fatal() or message.error().code() == KafkaError._BAD_MSG:
                        self.errors.append(str(message.error()))


class Registrar(Application):
    """Registers one new schema after the other, each through the next broker."""

    def __init__(self, deployment: Deployment) -> None:
        self.ports = deployment.registry_ports
        self.call = deployment.request
        self.acknowledged: list[tuple[int, Any]] = []
        super().__init__("the registry's client", 3)

    def progress(self) -> int:
        return len(self.acknowledged)

    def run(self) -> None:
        for number in self.rounds():
            schema = {"type": "record", "name": f"Order{number}", "fields": []}
            body = json.dumps({"schema": json.dumps(schema)})
            with contextlib.suppress(OSError, http.client.HTTPException):
                status, result = self.call(self.ports[number % 3], "POST", f"/subjects/order-{number}/versions", body)
                true(status == 200 or status >= 500, f"a registration has failed with {result}")
                if status == 200:
                    self.acknowledged.append((result["id"], schema))

    def verify(self) -> None:
        for number, (schema_id, schema) in enumerate(self.acknowledged):
            status, result = self.call(self.ports[number % 3], "GET", f"/schemas/ids/{schema_id}")
            equal((status, json.loads(result.get("schema", "null"))), (200, schema), f"the schema {schema_id}")


class Workload:
    """`clicks` is tiered, only `views` is not flushed, and `legacy` is a tiered mirror of the runner's server until it is promoted.

    `archive` is deleted and restored in each episode. It has a table, like `orders`, `clicks` and `ledger`.
    """

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.client = deployment.client("shop")
        for line in ("configs --alter --broker-defaults --add-config milena.acl.group.applications=User:shop",
                     "acls --add --allow-principal Group:applications --operation All --topic * --group * --transactional-id *",
                     f"topics create orders --partitions {PARTITIONS} {TABLE}", f"topics create archive --partitions {PARTITIONS} {TABLE}",
                     f"topics create ledger --partitions {Ledger.PARTITIONS} {TABLE}",
                     f"topics create clicks --partitions {PARTITIONS} {TIERED} {TABLE}",
                     f"topics create {webhooks.TOPIC} --partitions {webhooks.PARTITIONS}",
                     f"topics create {reminders.TOPIC} --partitions {PARTITIONS} --config milena.share.scheduled=true",
                     f"configs --alter --group {reminders.GROUP} --add-config share.auto.offset.reset=earliest",
                     f"topics create views --partitions {PARTITIONS} {UNFLUSHED}"):
            deployment.milena(line)
        self.start_mirror()
        self.writers = {topic: Writer(self.client, topic, PARTITIONS, PAUSE_SECONDS) for topic in ("orders", "clicks", "views", "archive")}
        self.writers["legacy"] = Writer({"bootstrap.servers": BOOTSTRAP, **PATIENT}, "legacy", PARTITIONS, PAUSE_SECONDS)
        self.writers[reminders.TOPIC] = Writer(self.client, reminders.TOPIC, PARTITIONS, PAUSE_SECONDS, reminders.DELAY_SECONDS)
        self.reminders = reminders.Reminders(deployment)
        self.webhooks = [webhooks.Webhooks(deployment, f"webhook {number}", PAUSE_SECONDS) for number in (1, 2, 3)]
        self.ledger = Ledger(self.client, PAUSE_SECONDS)
        self.registrar = Registrar(deployment)
        self.reader = Reader(self.client, list(self.writers))
        # The records of the writers that have been replaced, by topic.
        self.earlier: dict[str, Records] = {topic: {} for topic in self.writers}

    def start_mirror(self) -> None:
        harness.milena("topics", "create", "legacy", "--partitions", PARTITIONS, "-b", BOOTSTRAP)
        pathlib.Path("source.properties").write_text(f"bootstrap.servers={BOOTSTRAP}\nmirror.topic.config.remote.storage.enable=true\n"
                                                     "mirror.topic.config.local.retention.ms=20000\nmirror.topic.config.segment.ms=30000\n")
        self.deployment.milena("mirrors --create --mirror old --mirror-config source.properties")
        self.deployment.milena("mirrors --start --mirror old --topics legacy")

    def applications(self) -> list[Application]:
        return [*self.writers.values(), self.ledger, self.registrar, self.reader, self.reminders, *self.webhooks]

    def await_progress(self) -> None:
        before = {it: it.progress() for it in self.applications() if not it.ending.is_set()}

        def stalled() -> list[str]:
            for application in before:
                equal(application.errors[:3], [], f"the errors of {application.name}")
            return [it.name for it, count in before.items() if it.progress() <= count + 1]
        harness.wait_for_value("the applications without progress", stalled, [])

    def stop_writer(self, topic: str) -> None:
        self.writers[topic].finish()
        self.earlier[topic] |= self.writers[topic].acknowledged

    def start_writer(self, topic: str) -> None:
        self.writers[topic] = Writer(self.client, topic, PARTITIONS, PAUSE_SECONDS)

    def promote(self) -> None:
        self.stop_writer("legacy")
        self.deployment.milena("mirrors --promote --mirror old --topics legacy --timeout 240000")
        self.start_writer("legacy")

    def delete_archive(self) -> None:
        """Its producer would create the topic again, so it ends first."""
        self.stop_writer("archive")
        self.deployment.milena("topics delete archive")

    def restore_archive(self) -> None:
        self.deployment.milena("topics undelete archive")
        self.start_writer("archive")

    def error_of_guest(self) -> int | None:
        """Return the error of a write by a user outside the group."""
        errors: list[Any] = []
        producer = Producer(self.deployment.client("guest"))
        producer.produce("orders", b"unauthorized", on_delivery=lambda error, _: errors.append(error))
        equal(producer.flush(60), 0, "the number of the guest's records without an outcome")
        return errors[0] and errors[0].code()

    def finish(self) -> None:
        for topic in self.writers:
            self.stop_writer(topic)
        for application in (self.ledger, self.registrar, *self.webhooks):
            application.finish()

    def verify_topic(self, topic: str) -> None:
        expected, received = self.earlier[topic], self.reader.received[topic]
        same_records(read_topic(self.client, topic, PARTITIONS), expected, f"records of {topic}")
        harness.wait_for_value(f"the number of records that the group has of {topic}", lambda: len(received), len(expected))
        same_records(received, expected, f"records that the group has of {topic}")
