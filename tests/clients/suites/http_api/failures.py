"""The statuses of writes while leaders are killed, paused and stopped."""

import collections
import http.client
import itertools
import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from api import Node, stored

import harness
from checks import check, equal, true
from harness import wait_until

SETTINGS = ["broker.session.timeout.ms=3000", "replica.lag.time.max.ms=3000"]


def run() -> None:
    cluster = harness.Cluster("failures", SETTINGS, Node)
    harness.start(*cluster.nodes)
    cluster.wait_until_formed()
    nodes: list[Any] = cluster.nodes
    nodes[0].milena("topics create ledger -p 6")
    # For each value: whether it must be stored, must not be, or may be.
    verdicts: dict[str, bool | None] = {}
    places: dict[str, tuple[int, int]] = {}
    statuses: collections.Counter[int] = collections.Counter()
    numbers = itertools.count()
    is_done = threading.Event()

    def write_once(node: Node, count: int = 3) -> int:
        values = [str(next(numbers)) for _ in range(count)]
        try:
            reply = node.produce("ledger", *({"key": value, "value": value} for value in values), form="text")
        except (OSError, http.client.HTTPException):
            verdicts.update(dict.fromkeys(values))
            return 0
        statuses[reply.status] += 1
        for value, result in zip(values, reply.json.get("offsets") or [None] * count, strict=True):
            if reply.status == 200 or (result and result["error_code"] is None):
                verdicts[value] = True
                places[value] = (result["partition"], result["offset"])
            else:
                verdicts[value] = None if reply.status == 504 and result["error_code"] == 50401 else False
        return reply.status

    def write(node: Node) -> None:
        while not is_done.wait(0.01):
            write_once(node)

    def follow(partition: int) -> list[str]:
        """Read a partition through any node that responds, until it ends after the last write."""
        values: list[str] = []
        offset = 0
        for node in itertools.cycle(nodes):
            was_done = is_read.is_set()
            try:
                reply = node.call(f"GET /topics/ledger/partitions/{partition}/records?offset={offset}&timeout=300")
            except (OSError, http.client.HTTPException):
                continue
            if reply.status != 503:
                values += [record["value"] for record in reply.ok()]
                offset = int(reply.headers["Milena-Next-Offset"])
                if was_done and not reply.json:
                    break
            time.sleep(0.05)
        return values

    def await_health() -> None:
        wait_until(
            "the cluster is whole", lambda: harness.milena("cluster", "health", "-b", cluster.addresses, status=None).returncode == 0
        )

    is_read = threading.Event()
    with ThreadPoolExecutor(10) as pool:
        follower = pool.submit(follow, 0)
        with check("writes continue through every node while brokers are killed, paused and stopped"):
            writers = [pool.submit(write, node) for node in nodes * 2]
            try:
                chance = random.Random(os.environ.get("SEED", "1"))
                for fault in ["kill", "pause", "kill", "stop", "kill", "kill"]:
                    node = chance.choice(nodes)
                    before = statuses[200]
                    getattr(node, fault)()
                    time.sleep(5 if fault == "pause" else 1)
                    wait_until("the others store records", lambda before=before: statuses[200] > before + 50)
                    node.resume() if fault == "pause" else node.start()
                    await_health()
            finally:
                is_done.set()
            for writer in writers:
                writer.result()

        with check("a partition with too few in-sync replicas rejects a write before it is sent"):
            nodes[0].milena("topics create strict --config min.insync.replicas=3")
            nodes[2].stop()
            wait_until("the write fails", lambda: nodes[0].call("POST /topics/strict/raw", b"x").status == 503)
            nodes[0].call("POST /topics/strict/raw", b"x").fails(50301, "strict-0 has fewer in-sync replicas")
            nodes[2].start()
            await_health()

        with check("without a majority, a write is not reported as stored"):
            for node in nodes[1:]:
                node.pause()
            try:
                equal(write_once(nodes[0], 30), 504)
            finally:
                for node in nodes[1:]:
                    node.resume()
            await_health()
            wait_until("a write succeeds again", lambda: write_once(nodes[0], 30) == 200)
        is_read.set()

        with check("each record that got 200 is stored once at its offset, and none that got a definite error"):
            records = stored(cluster.addresses, "ledger")
            found = {record.value().decode(): (record.partition(), record.offset()) for record in records}
            equal(len(found), len(records), "the number of different records")
            equal({value: found.get(value) for value in places}, places)
            equal([value for value in found if verdicts[value] is False], [])
            true(set(statuses) <= {200, 503, 504}, str(statuses))
            equal(follower.result(120), [record.value().decode() for record in records if record.partition() == 0])
    cluster.stop()
