#!/usr/bin/env python3
"""Runs a mix of loads on the binary in $MILENA_BIN, so that an instrumented build writes its profiles. packaging/build calls it.

The compiler optimizes code that did not run for size. Every feature that does work for each record therefore needs a load here.
"""

import contextlib
import http.client
import json
import os
import pathlib
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/clients"))
import harness  # noqa: E402

SETTINGS = [
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
    "share.coordinator.state.topic.num.partitions=3",
    "log.segment.bytes=16000000",
    "log.cleaner.backoff.ms=200",
]
KEYS = "--key-distribution random --record-key-range 5000"
ORDERS = 50_000
FIELDS = {"id": "long", "customer": "string", "paid": "boolean", "total": "double", "tags": {"type": "array", "items": "string"}}
SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]}

Server = harness.Broker | harness.Cluster


def order(number: int) -> dict[str, object]:
    return {"id": number, "customer": f"customer-{number * 7919 % 1000}", "paid": number % 3 > 0, "total": number / 8, "tags": ["a", "b"]}


def milena(address: str, line: str) -> None:
    harness.milena(*line.split(), "-b", address, seconds=300)


@contextlib.contextmanager
def running(server: Server) -> Iterator[str]:
    """Provide the address of a server, and then stop it cleanly. A process that is killed writes no profile."""
    server.start()
    try:
        if isinstance(server, harness.Cluster):
            server.wait_until_formed()
        yield server.bootstrap
    finally:
        # The last node of a cluster would otherwise wait for a quorum.
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: node.stop(), server.nodes))
    if crashes := [crash for node in server.nodes for crash in node.crashes]:
        raise RuntimeError("; ".join(crashes))


def stream(address: str, topic: str, records: int, producer: str, creation: str = "-p 4", both: str = "") -> None:
    """Write records while a group reads them. The other arguments are options of the commands."""
    milena(address, f"topics create {topic} {creation} {both}")
    lines = [f"perf consume --timeout 60000 --group {topic}", f"perf produce {producer}"]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda line: milena(address, f"{line} --topic {topic} --num-records {records} {both}"), lines))


def streams(address: str) -> None:
    stream(address, "large", 100_000, "--record-size 1500 --props batch.size=500000")
    stream(address, "medium", 200_000, f"--record-size 400 {KEYS} --throughput 50000")
    stream(address, "single", 20_000, "--record-size 200 --throughput 4000 --props linger.ms=0 batch.size=1")
    stream(address, "wide", 10_000, f"--record-size 200 {KEYS} --throughput 2000 --props linger.ms=1", "-p 300")
    stream(address, "flushed", 10_000, f"--record-size 200 {KEYS} --throughput 4000", "-p 40 --config flush.messages=1")
    stream(address, "transactions", 20_000, "--record-size 200 --throughput 5000 --transaction-duration-ms 5")


def logs(address: str) -> None:
    """Compression, compaction, and consumers that are behind."""
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        producer = f"--payload-file orders.jsonl {KEYS} --props compression.type={codec}"
        stream(address, codec, 100_000, producer, "--config cleanup.policy=compact --config segment.bytes=1048576")
    milena(address, "perf consume --topic single --num-records 20000 --fetch-size 2000")
    milena(address, "configs --alter --group workers --add-config share.auto.offset.reset=earliest")
    milena(address, "share-consume -t medium -g workers -n 200000")


def schemas(address: str) -> None:
    pathlib.Path("order.avsc").write_text(json.dumps(SCHEMA))
    milena(address, "schemas register order.avsc --subject orders-value")
    milena(address, "produce orders orders.jsonl --input documents --value-schema")
    milena(address, "produce events orders.jsonl --input documents --no-schema")
    for topic in ("orders", "events"):
        milena(address, f"consume {topic} --decode --until-end --where total>100 --fields id,customer")
        milena(address, f"tables sync {topic} --until-end --warehouse lake")


def http_api(port: int) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        for count in [1] * 3000 + [200] * 200:
            body = json.dumps({"records": [{"value": order(number)} for number in range(count)]})
            connection.request("POST", "/topics/events", body, {"Content-Type": "application/vnd.kafka.json.v2+json"})
            response = connection.getresponse()
            text = response.read().decode()
            if response.status != 200:
                raise RuntimeError(f"the HTTP API responded with {response.status}: {text}")


def encrypted_broker() -> harness.Broker:
    request = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN=broker -addext subjectAltName=IP:127.0.0.1"
    harness.run("openssl", *request.split(), "-addext", "basicConstraints=CA:FALSE")
    keystore = pathlib.Path("keystore.pem").absolute()
    keystore.write_text(pathlib.Path("key.pem").read_text() + pathlib.Path("ca.pem").read_text())
    pathlib.Path("tls.properties").write_text("security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=ca.pem\n")
    security = [
        "listener.security.protocol.map=PLAINTEXT:SSL",
        "inter.broker.listener.name=PLAINTEXT",
        "ssl.keystore.type=PEM",
        f"ssl.keystore.location={keystore}",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ]
    return harness.Milena("encrypted", [*SETTINGS, *security, "milena.data.threads=3"])


def train() -> None:
    pathlib.Path("orders.jsonl").write_text("".join(f"{json.dumps(order(number))}\n" for number in range(ORDERS)))
    port = harness.free_port()
    services = [
        "milena.registry.enable=true",
        f"milena.registry.listener=127.0.0.1:{harness.free_port()}",
        "milena.http.api.enable=true",
        f"milena.http.api.listener=127.0.0.1:{port}",
    ]
    with running(harness.Milena("single", [*SETTINGS, *services, "milena.data.threads=1"])) as address:
        streams(address)
        logs(address)
        schemas(address)
        http_api(port)
    with running(encrypted_broker()) as address:
        stream(address, "medium", 200_000, f"--record-size 400 {KEYS} --throughput 50000", both="--command-config tls.properties")
    with running(harness.Cluster("cluster", [*SETTINGS, "milena.data.threads=2"])) as address:
        streams(address)


if __name__ == "__main__":
    os.environ["MILENA_BIN"] = str(harness.milena_binary())
    with tempfile.TemporaryDirectory(prefix="milena-training-") as directory, contextlib.chdir(directory):
        train()
