"""Topics that accept only records with a registered schema id."""
import base64
import json
import pathlib
import re
import uuid
from typing import Any

from checks import equal, true
from confluent_kafka import KafkaError, Producer
from harness import MONITORING, http, wait_for_value, wait_until
from readable import has, store
from registry_node import Node

VALIDATION = "confluent.value.schema.validation=true"


def framed(schema: dict[str, Any]) -> bytes:
    return b"\0" + schema["id"].to_bytes(4, "big") + b"x" * 300


def json_line(schema: dict[str, Any]) -> str:
    return json.dumps({"value": {"base64": base64.b64encode(framed(schema)).decode()}})


def is_up(node: Node) -> list[str]:
    return re.findall(r"^milena_schema_registry_up (.*)", http(node.bootstrap, MONITORING, "/metrics")[1], re.MULTILINE)


def verdicts(node: Node) -> None:
    create = ["topics", "create", "--config", VALIDATION]
    node.milena(*create, "strict", "--config=confluent.key.schema.validation=true", "-p3")
    node.milena(*create, "mixed", "--config=confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.RecordNameStrategy")
    has(node.milena(*create, "dead", "--config=errors.deadletterqueue.group.enable=true", status=1).text, "dead-letter")
    key, value = node.register("strict-key", 301), node.register("strict-value", 302)
    cases: list[tuple[str, dict[str, Any], bool]] = [
        ("strict", {"key": framed(key), "value": framed(value)}, True),
        ("strict", {"value": b"text"}, False),
        ("strict", {"value": b""}, False),
        ("strict", {"key": framed(key)}, True),
        ("strict", {"key": framed(value)}, False),
        ("strict", {"value": b"x", "headers": {"__value_schema_id": b"\1" + uuid.UUID(value["guid"]).bytes}}, True),
        ("strict", {"value": framed(value), "headers": {"__value_schema_id": b"\1" + bytes(16)}}, False),
        ("mixed", {"key": b"text", "value": framed(key)}, True),
        ("mixed", {"value": framed({"id": 99_999})}, False),
    ]
    codes: list[int | None] = []
    for partition, codec in enumerate(["none", "zstd", "gzip"]):
        producer = Producer({"bootstrap.servers": node.bootstrap, "compression.type": codec})
        for topic, record, _ in cases:
            producer.produce(topic, **record, partition=partition * (topic == "strict"), on_delivery=lambda it, _: codes.append(it and it.code()))
            producer.flush(60)
    equal(codes, [None if is_valid else KafkaError.INVALID_RECORD for *_, is_valid in cases] * 3)
    has(node.milena("consume", "strict", "--until-end", "--format=%o").stderr, "total of 9 messages")
    # One request with a rejected batch between two valid ones.
    lines = [json.dumps({"partition": index, "value": text}) for index, text in enumerate([None, "\0\0\1\0\0", None])]
    has(node.milena("produce", "strict", "--input=json", "--timeout=500", stdin="\n".join(lines), status=1).text, "line 2", "subject strict-value")
    equal(node.milena("offsets", "strict").stdout.split(), ["strict:0:4", "strict:1:3", "strict:2:4"])
    for query in ["", "?permanent=true"]:
        node.milena("produce", "mixed", "--input=json", stdin=json_line(key))
        node.call(f"DELETE /subjects/strict-key{query}")
    wait_until("a permanently deleted id is rejected",
               lambda: "not registered" in node.milena("produce", "mixed", "--input=json", stdin=json_line(key), status=None).text)


def outage(nodes: list[Node]) -> None:
    """Restart the other brokers while `_schemas` is offline, so that none knows a schema. The console asks each of them."""
    leader, other, holder = nodes
    pathlib.Path("move.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": "_schemas", "partition": 0, "replicas": [3]}]}))
    value = framed(leader.register("delayed-value", 300))
    leader.milena("topics", "create", "delayed", "--replica-assignment=1", "--config", VALIDATION, "--config=min.insync.replicas=1")
    leader.milena("reassign", "--execute", "--reassignment-json-file=move.json")
    wait_until("_schemas has one replica", lambda: "_schemas has replication factor 1" in leader.milena("cluster", "health", status=None).text)
    leader.milena("topics", "create", "listed", "--replica-assignment=1", "--config=min.insync.replicas=1")
    store(leader, "listed", [value])
    holder.stop()
    for node in [other, leader]:
        node.kill()
        node.start()
    wait_until("the outage is reported", lambda: "registry of broker 1 is unavailable" in leader.milena("cluster", "health", status=None).text)
    equal(is_up(leader), ["0"], "the metric")
    wait_until("the console lists undecoded records", lambda: "Not decoded" in leader.page("/topic/records", topic="listed"))
    retries: list[int] = []
    results: list[object] = []
    producer = Producer({"bootstrap.servers": leader.bootstrap, "enable.idempotence": True, "batch.num.messages": 1, "log_level": 0,
                         "statistics.interval.ms": 100,
                         "stats_cb": lambda text: retries.append(sum(it["req"]["Produce"] for it in json.loads(text)["brokers"].values()))})
    # The tombstones need no schema, and must not overtake the first record.
    for record in [value, None, None, value]:
        producer.produce("delayed", record, on_delivery=lambda error, sent: results.append(error or sent.offset()))
    wait_until("the producer has retried", lambda: producer.poll(0.1) and (results or max(retries, default=0) > 8))
    equal((results, leader.milena("offsets", "delayed").stdout.strip()), ([], "delayed:0:0"), "the records during the outage")
    holder.start()
    true(producer.flush(120) == 0, "records are still unsent")
    equal(results, [0, 1, 2, 3])
    wait_for_value("the metric", lambda: is_up(leader), ["1"])
