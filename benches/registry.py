#!/usr/bin/env python3
"""Measures the schema registry with 100,000 schemas: the time and the memory of their replay, and look-ups by 2,000 connections.

It also measures the CPU time of topic validation. It needs `wrk`, `kcat`, and a limit of at least 16,384 open files.
"""
import json
import pathlib
import re
import resource
import statistics
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "tests/clients"))
import harness

SCHEMAS = 100_000
ROUTES = {"id": "/schemas/ids/%d", "latest version": "/subjects/topic-%d-value/versions/latest"}


def schema(number: int) -> str:
    fields = [{"name": f"field_{index}", "type": ["null", "string"], "default": None} for index in range(10)]
    return json.dumps({"type": "record", "name": f"Event{number}", "fields": fields}, separators=(",", ":"))


def record(number: int) -> str:
    name = {"subject": f"topic-{number}-value", "version": 1}
    parts = {"key": {"keytype": "SCHEMA", **name, "magic": 1}, "value": {**name, "id": number, "schema": schema(number)}}
    return json.dumps(parts, separators=(",", ":"))


def measure(directory: pathlib.Path) -> None:
    address = f"127.0.0.1:{harness.free_port()}"
    numbers = range(1, SCHEMAS + 1)
    node = harness.Milena(directory)
    node.start()
    harness.milena("produce", "_schemas", "-b", node.bootstrap, "--input", "json", stdin="\n".join(map(record, numbers)))
    node.stop()
    node.awaits_response = True
    node.start()
    without_kib = harness.proc_status(node.child.pid)["RssAnon"]
    node.stop()
    node.overrides += ["milena.registry.enable=true", f"milena.registry.listener={address}"]
    node.start()
    harness.wait_until("the registry is served", lambda: "schema registry at" in node.output(), every=0.01)
    harness.read_url(f"http://{address}/schemas/ids/{SCHEMAS}")
    seconds = time.perf_counter() - node.launched_at
    added = (harness.proc_status(node.child.pid)["RssAnon"] - without_kib) * 1024
    text = sum(len(schema(number)) for number in numbers)
    print(f"start and replay: {seconds:.2f} s; memory: {added / 1e6:.0f} MB, {added / text:.2f} times the text of {text / 1e6:.0f} MB")
    for name, route in ROUTES.items():
        script = directory / "route.lua"
        script.write_text(f'request = function() return wrk.format("GET", string.format("{route}", math.random({SCHEMAS}))) end')
        before = node.cpu_ns()
        report = harness.run("wrk", "-t1", "-c2000", "-d10s", "--timeout", "5s", "-s", script, f"http://{address}").stdout
        count = re.search(r"(\d+) requests in", report)
        if count is None or "Non-2xx" in report or "Socket errors" in report:
            raise RuntimeError(report)
        print(f"look-ups by {name}: {int(count[1]) * 1e9 / (node.cpu_ns() - before):,.0f} per second of CPU")
    node.stop()


def measure_validation(directory: pathlib.Path) -> None:
    """Print the broker's median CPU time per record for topics without and with validation, in alternating runs."""
    node = harness.Milena(directory, ["milena.registry.enable=true", "milena.registry.listener=127.0.0.1:0"])
    node.start()
    file = directory / "true-value.avsc"
    file.write_text(schema(1))
    harness.milena("schemas", "register", file, "-b", node.bootstrap)
    for topic in ("false", "true"):
        harness.milena("topics", "create", topic, f"--config=confluent.value.schema.validation={topic}", "-b", node.bootstrap)
    for batch, count in [(1, 50_000), (1000, 1_000_000)]:
        file.write_bytes((b"\0\0\0\0\1" + b"x" * 95 + b"\n") * count)
        times: dict[str, list[int]] = {"false": [], "true": []}
        for topic in [*times] * 5:
            before = node.cpu_ns()
            harness.run("kcat", "-P", "-b", node.bootstrap, "-t", topic, "-X", f"batch.num.messages={batch}", "-l", file)
            times[topic].append((node.cpu_ns() - before) // count)
        plain, validated = map(statistics.median, times.values())
        print(f"batches of {batch}: {plain:,} ns per record, and {validated:,} ns with validation")
    node.stop()


if __name__ == "__main__":
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with tempfile.TemporaryDirectory() as scratch:
        measure(pathlib.Path(scratch))
        measure_validation(pathlib.Path(scratch, "validation"))
