"""A broker with the HTTP API, and the calls that the checks share."""

import base64
import contextlib
import http.client
import json
import pathlib
import ssl
from collections.abc import Sequence
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

import harness
from checks import equal, has

QUICK = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"]


class Reply(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    def ok(self) -> Any:
        equal(self.status, 200, f"the status of {self.body[:300]!r}")
        return self.json

    def fails(self, code: int, *parts: str) -> None:
        equal((self.status, self.json.get("error_code")), (code // 100, code), f"the status of {self.body[:300]!r}")
        has(self.json["message"], *parts)


def media_type(name: str) -> str:
    return f"application/vnd.kafka.{name}.v2+json"


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


class Node(harness.Milena):
    tls: ssl.SSLContext | None = None

    def __init__(self, directory: pathlib.Path | str, overrides: Sequence[str] = ()) -> None:
        self.api_port = harness.free_port()
        self.url = f"http://127.0.0.1:{self.api_port}"
        own = ["milena.http.api.enable=true", f"milena.http.api.listener=127.0.0.1:{self.api_port}", "milena.registry.listener=127.0.0.1:0"]
        super().__init__(directory, [*QUICK, *own, *overrides])

    def is_ready(self) -> bool:
        return "HTTP API is served" in self.output().rpartition(" is starting\n")[2]

    def connect(self, source: str = "127.0.0.1") -> http.client.HTTPConnection:
        options: dict[str, Any] = {"timeout": 90, "source_address": (source, 0)}
        if self.tls:
            return http.client.HTTPSConnection("127.0.0.1", self.api_port, context=self.tls, **options)
        return http.client.HTTPConnection("127.0.0.1", self.api_port, **options)

    def call(self, line: str, body: Any = None, source: str = "127.0.0.1", **headers: str) -> Reply:
        """A dictionary is sent as JSON. An underscore in the name of a header stands for a hyphen."""
        with contextlib.closing(self.connect(source)) as connection:
            text = json.dumps(body) if isinstance(body, dict) else body
            connection.request(*line.split(), text, {name.replace("_", "-"): value for name, value in headers.items()})
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read())

    def produce(self, topic: str, *records: dict[str, Any], form: str = "json", **members: Any) -> Reply:
        return self.call(f"POST /topics/{topic}", {"records": records, **members}, Content_Type=media_type(form))

    def milena(self, line: str, *words: object, stdin: str | None = None) -> str:
        return harness.milena(*line.split(), *words, "-b", self.bootstrap, stdin=stdin).stdout

    def metric(self, series: str) -> float:
        lines = harness.http(self.bootstrap, harness.MONITORING, "/metrics")[1].splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(series))


def stored(bootstrap: str, topic: str) -> list[Message]:
    """Return a topic's records as librdkafka reads them, by partition and offset."""
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "unused",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "fetch.wait.max.ms": 10,
            "log_level": 0,
        }
    )
    with contextlib.closing(consumer):
        pending = set(consumer.list_topics(topic, 60).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, index, -2) for index in pending])
        records = []
        while pending:
            message = consumer.poll(60)
            if message is None:
                raise harness.WaitTimeout(f"the partitions {pending} of {topic} have not ended")
            if not message.error():
                records.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                pending.discard(message.partition())
    return sorted(records, key=lambda record: (record.partition(), record.offset()))
