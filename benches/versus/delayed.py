#!/usr/bin/env python3
"""Measures replication over a link with a delay, with the kernel's send buffers and with a fixed size.

    benches/versus/delayed.py                    round trips of 1 ms and 20 ms
    benches/versus/delayed.py --round-trips 5

A leader and a follower run in two network namespaces that this script creates and removes. It needs root, and Debian's iproute2,
vde-switch and vde-wirefilter. `MILENA_BIN` selects the binary.
"""
import argparse
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence

sys.dont_write_bytecode = True
import brokers  # noqa: E402, F401
import harness  # noqa: E402

LEADER, FOLLOWER = HOSTS = ("10.77.0.1", "10.77.0.2")
SEND_BUFFERS = {"The kernel's": -1, "100 KiB": 102_400}
PARTITIONS = 8
RECORD_BYTES = 100_000


def namespace(host: str) -> str:
    return f"milena-{os.getpid()}-{host}"


def inside(host: str, *command: object) -> list[object]:
    return ["ip", "netns", "exec", namespace(host), *command]


class Host(harness.Process):
    """A Milena node in its namespace."""

    def __init__(self, host: str, directory: pathlib.Path, settings: Sequence[str]) -> None:
        super().__init__(host, directory / f"{host}.log")
        common = [f"log.dirs={directory / host}", f"controller.quorum.voters=1@{LEADER}:9093", "controller.listener.names=CONTROLLER",
                  "milena.http.listener=", "milena.console.listener="]
        overrides = [word for setting in [*common, *settings] for word in ("--override", setting)]
        self.launch(inside(host, harness.milena_binary(), "serve", *overrides))

    def is_ready(self) -> bool:
        return "is ready" in self.output()


@contextlib.contextmanager
def link(directory: pathlib.Path, round_trip_ms: float) -> Iterator[None]:
    """Connect the two namespaces. The filter delays both directions."""
    switch = directory / "switch"
    programs = {LEADER: ["vde_switch", "--hub", "--tap", "wire", "--sock", switch],
                FOLLOWER: ["wirefilter", "-v", f"{switch}:tap://wire", "-d", round_trip_ms / 2]}
    with contextlib.ExitStack() as stack:
        for host, program in programs.items():
            harness.run("ip", "netns", "add", namespace(host))
            stack.callback(harness.run, "ip", "netns", "delete", namespace(host))
            for words in ["tuntap add dev wire mode tap", f"address add {host}/24 dev wire", "link set dev wire up", "link set lo up"]:
                harness.run(*inside(host, "ip", *words.split()))
            process = harness.Process(str(program[0]), directory / f"{program[0]}.log")
            # Both programs exit at the end of their standard input.
            process.launch(inside(host, *program), stdin=subprocess.PIPE)
            stack.callback(process.kill)
            harness.wait_until("the switch has its socket", (switch / "ctl").exists)
        yield


def measure(directory: pathlib.Path, send_buffer_bytes: int, megabytes: int) -> float:
    """Return the MB per second that a producer beside the leader gets acknowledged by both replicas."""
    directory.mkdir()
    buffer = f"socket.send.buffer.bytes={send_buffer_bytes}"
    nodes = [Host(LEADER, directory, ["node.id=1", f"listeners=PLAINTEXT://{LEADER}:9092,CONTROLLER://{LEADER}:9093", buffer]),
             Host(FOLLOWER, directory, ["node.id=2", "process.roles=broker", f"listeners=PLAINTEXT://{FOLLOWER}:9092", buffer])]
    try:
        for node in nodes:
            node.wait_until_ready()
        milena = inside(LEADER, harness.milena_binary())
        topic = ["--bootstrap-server", f"{LEADER}:9092", "--topic", "delayed"]
        harness.run(*milena, "topics", "--create", *topic, "--replica-assignment", ",".join(["1:2"] * PARTITIONS),
                    "--config", "min.insync.replicas=2")
        report = harness.run(*milena, "perf", "produce", *topic, "--record-size", RECORD_BYTES, "--throughput", -1,
                             "--num-records", megabytes * 1_000_000 // RECORD_BYTES,
                             "--producer-props", "acks=all", "batch.size=900000", "linger.ms=20", seconds=300)
        return float(re.findall(r"([\d.]+) records/sec", report.stdout)[-1]) * RECORD_BYTES / 1e6
    finally:
        for node in nodes:
            node.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--round-trips", nargs="+", type=float, default=[1, 20], metavar="MS")
    parser.add_argument("--megabytes", type=int, default=200, help="the amount that each measurement writes")
    options = parser.parse_args()
    print("| Round trip, ms | " + " | ".join(f"{name}, MB/s" for name in SEND_BUFFERS) + " |\n|---|---|---|")
    for round_trip_ms in options.round_trips:
        with tempfile.TemporaryDirectory(prefix="milena-delayed-") as name, link(pathlib.Path(name), round_trip_ms):
            rates = [measure(pathlib.Path(name, str(size)), size, options.megabytes) for size in SEND_BUFFERS.values()]
        print(f"| {round_trip_ms:g} | " + " | ".join(f"{rate:.0f}" for rate in rates) + " |", flush=True)


if __name__ == "__main__":
    main()
