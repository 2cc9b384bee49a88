#!/usr/bin/env python3
"""Measures the broker's CPU time for writes over HTTP: single records, and batches beside the Kafka protocol.

It needs `wrk` and `kcat`. Each figure is the median of three runs.
"""
import json
import pathlib
import re
import statistics
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/clients"))
import harness

RUNS = 3
BATCH = 500
V2_JSON = "application/vnd.kafka.json.v2+json"


def value(size: int) -> dict[str, object]:
    """Return an object whose compact JSON has `size` bytes."""
    event: dict[str, object] = {"id": 123456, "kind": "purchase", "total": 12.5, "tags": ["a", "b"], "note": ""}
    return {**event, "note": "x" * (size - len(compact(event)))}


def compact(data: object) -> str:
    return json.dumps(data, separators=(",", ":"))


def post(node: harness.Milena, url: str, body: str, connections: int) -> float:
    """Return the broker's CPU time for one request, in microseconds."""
    script = node.directory / "post.lua"
    script.write_text(f'wrk.method = "POST"\nwrk.headers["Content-Type"] = "{V2_JSON}"\nwrk.body = [==[{body}]==]\n')

    def once() -> float:
        before = node.cpu_ns()
        report = harness.run("wrk", "-t1", f"-c{connections}", "-d3s", "--timeout", "10s", "-s", script, url).stdout
        count = re.search(r"(\d+) requests in", report)
        if count is None or "Non-2xx" in report or "Socket errors" in report:
            raise RuntimeError(report)
        return (node.cpu_ns() - before) / 1000 / int(count[1])
    return statistics.median(once() for _ in range(RUNS))


def produce(node: harness.Milena, record: str) -> float:
    """Return the broker's CPU time for one record from librdkafka, in microseconds."""
    count = 200_000_000 // len(record)
    file = node.directory / "records"
    file.write_text(f"{record}\n" * count)

    def once() -> float:
        before = node.cpu_ns()
        options = ["-X", f"batch.num.messages={BATCH}", "-X", "enable.idempotence=true"]
        harness.run("kcat", "-P", "-b", node.bootstrap, "-t", "events", *options, "-l", file, seconds=300)
        return (node.cpu_ns() - before) / 1000 / count
    return statistics.median(once() for _ in range(RUNS))


def measure(directory: str) -> None:
    address = f"127.0.0.1:{harness.free_port()}"
    retention = ["log.retention.bytes=200000000", "log.segment.bytes=100000000", "log.retention.check.interval.ms=1000",
                 "log.initial.task.delay.ms=0", "log.segment.delete.delay.ms=0"]
    node = harness.Milena(directory, ["milena.http.api.enable=true", f"milena.http.api.listener={address}", *retention])
    node.awaits_response = True
    node.start()
    try:
        harness.milena("topics", "create", "events", "-b", node.bootstrap)
        url = f"http://{address}/topics/events"
        for name, path, body in [("raw", "/raw", value(200)), ("version 2", "", {"records": [{"value": value(200)}]})]:
            for connections in (1, 64):
                rate = 1e6 / post(node, url + path, compact(body), connections)
                print(f"one record, {name}, {connections} connections: {rate:,.0f} requests per second of CPU")
        for size in (100, 1000):
            by_http = post(node, url, compact({"records": [{"value": value(size)}] * BATCH}), 4) / BATCH
            by_kafka = produce(node, compact(value(size)))
            print(f"{BATCH} records of {size} bytes: {by_http:.2f} µs each, against {by_kafka:.2f} µs; {by_http / by_kafka:.1f} times")
    finally:
        node.stop()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        measure(scratch)
