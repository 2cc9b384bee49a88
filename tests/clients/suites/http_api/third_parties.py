"""Clients that were written for Strimzi's bridge and Confluent's proxy, and schemathesis."""

import pathlib
import sys

from api import Node, stored
from kafka_bridge_client import KafkaBridgeProducer
from kafka_bridge_client.exceptions import KafkaBridgeTopicNotFoundError, ValidationError
from kafka_mcp.api.api_client_kafka import KafkaApi

import harness
from checks import check, equal, has


def run() -> None:
    node = Node("third-parties", ["milena.registry.enable=true", "auto.create.topics.enable=false"])
    node.start()
    for topic in ("bridge", "mcp", "orders"):
        node.milena("topics create", topic)

    with check("kafka-bridge-client produces JSON and binary records, and recognizes errors"):
        bridge = KafkaBridgeProducer(node.url, 60)
        bridge.sends("bridge", [{"key": "k", "value": {"a": 1}}, {"key": None, "value": "v"}])
        bridge.send("bridge", {"key": "k", "value": b"\xff"}, binary=True)
        found = [(record.key(), record.value()) for record in stored(node.bootstrap, "bridge")]
        equal(found, [(b'"k"', b'{"a":1}'), (None, b'"v"'), (b"k", b"\xff")])
        errors = []
        for topic, record in [("absent", {"value": 1}), ("bridge", {"partition": "x"})]:
            try:
                bridge.send(topic, record)
            except (KafkaBridgeTopicNotFoundError, ValidationError) as error:
                errors.append(type(error))
        equal(errors, [KafkaBridgeTopicNotFoundError, ValidationError])

    with check("kafka-mcp finds the cluster, and produces with version 3"):
        client = KafkaApi(node.url)
        equal(client.produce_record("mcp", {"a": 1}, key="k", key_format="STRING", headers=[{"name": "h", "value": "dg=="}])["offset"], 0)
        client.produce_record("mcp", "/w==", value_format="BINARY", partition_id=0)
        equal([(record.key(), record.value()) for record in stored(node.bootstrap, "mcp")], [(b"k", b'{"a":1}'), (None, b"\xff")])

    with check("schemathesis finds no server error, and no response that differs from the description"):
        cluster_id = node.call("GET /v3/clusters").ok()["data"][0]["cluster_id"]
        pathlib.Path("schemathesis.toml").write_text(f'[parameters]\n"path.cluster_id" = "{cluster_id}"\n"query.timeout" = 1\n')
        checks = (
            "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,response_headers_conformance"
        )
        program = pathlib.Path(sys.executable).with_name("schemathesis")
        options = ["--checks", checks, "--seed", 1, "--max-examples", 60, "--phases", "examples,coverage,fuzzing", "--no-color"]
        result = harness.run(program, "run", f"{node.url}/openapi.json", *options, status=None, seconds=600)
        pathlib.Path("schemathesis.log").write_text(result.text)
        equal(result.returncode, 0, result.text[-500:])
        has(result.text, "Tested: 14")
    node.stop()
