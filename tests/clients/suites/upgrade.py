"""A cluster of the previous release is upgraded and rolled back, under transactions and a share group on a tiered topic."""
import itertools
import os
import pathlib
import re
import sys
import threading

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

import harness
from checks import check, equal, finish, true
from harness import wait_for_value, wait_until
from operator_tools import HEALTH, WAIT, milena, milena_json
from retriable import retried

OLD = os.environ["PREVIOUS_BIN"]
NEW = str(harness.milena_binary())
PARTITIONS = range(3)
SETTINGS = ["remote.log.storage.system.enable=true", f"milena.tier.directory={pathlib.Path.cwd() / 'tier'}",
            "remote.log.manager.task.interval.ms=500", "log.retention.check.interval.ms=500", "log.initial.task.delay.ms=500",
            "milena.tier.backup.interval.ms=1000", "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
            "share.coordinator.state.topic.num.partitions=3", "group.share.min.record.lock.duration.ms=1000",
            "group.share.record.lock.duration.ms=5000", "group.share.delivery.count.limit=10"]
# Node 1 is rolled back in a mixed cluster, and node 2 after all nodes have run the new release.
STEPS = [(1, NEW), (2, NEW), (1, OLD), (3, NEW), (1, NEW), (2, OLD), (2, NEW)]


class Node(harness.Milena):
    binary = OLD

    def command(self) -> list[object]:
        return [self.binary, *super().command()[1:]]


def write() -> None:
    """Write each transaction to all partitions, with its number as a group's offset. Every fourth is aborted."""
    producer = Producer({"bootstrap.servers": ALL, "transactional.id": "writer", "reconnect.backoff.max.ms": 500, "log_level": 0})
    retried(producer.init_transactions)
    for number in itertools.takewhile(lambda _: not ending.wait(0.02), itertools.count()):
        keys = [f"{number}.{index}" for index in range(5)]
        producer.begin_transaction()
        try:
            for key, partition in itertools.product(keys, PARTITIONS):
                producer.produce("events", b"x" * 8000, key, partition)
            offsets = [TopicPartition("events", 0, number)]
            retried(lambda it=offsets: producer.send_offsets_to_transaction(it, group.consumer_group_metadata()))
            producer.flush()
            if number % 4:
                retried(producer.commit_transaction)
                committed.extend(keys)
                continue
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
        retried(producer.abort_transaction)


def deliveries() -> list[tuple[str, int, int]]:
    lines = (line.split() for line in worker.output().split("\n")[:-1] if line.startswith(("accept ", "confirmed ")))
    return [(event, int(partition), int(offset)) for event, partition, offset, _ in lines]


def progress() -> list[int]:
    """Return the committed records, and for each partition the start of its local log and its confirmed records."""
    true(writer.is_alive(), "the writer has failed; see suite.err")
    starts = dict(line.rsplit(":", 1) for line in milena(ALL, "offsets", "events", "--time", "earliest-local", status=None).stdout.split())
    confirmed = [partition for event, partition, _ in deliveries() if event == "confirmed"]
    return [len(committed), *(int(starts.get(f"events:{it}", 0)) for it in PARTITIONS), *map(confirmed.count, PARTITIONS)]


def await_progress() -> None:
    before = progress()
    wait_until(lambda: f"progress from {before} to {progress()}", lambda: all(map(int.__gt__, progress(), before, strict=True)), every=1)


def version(binary: str) -> str:
    return harness.run(binary, "--version").stdout.removeprefix("milena ").strip()


def replace(number: int, binary: str) -> None:
    node = cluster.nodes[number - 1]
    milena(ALL, *HEALTH, "--broker", number, *WAIT)
    node.stop()
    node.binary = binary
    node.start()
    wait_until("the node is in sync", lambda: harness.http(node.bootstrap, harness.MONITORING, "/health/synced")[0] == 200)
    wait_until("the node leads its partitions",
               lambda: milena(ALL, "elect-leaders", "--election-type", "preferred", "--all-topic-partitions", status=None).returncode == 0)
    versions = [version(it.binary) for it in cluster.nodes]
    wait_for_value("the versions", lambda: [it.get("VERSION") for it in milena_json(ALL, "brokers")], versions)
    await_progress()


def quorum_leader(address: str) -> Node | None:
    status = milena(address, "quorum", "describe", "--status", status=None).stdout
    leader = re.search(r"LeaderId:\s+(\d)", status)
    return cluster.nodes[int(leader[1]) - 1] if leader else None


def elect_across_releases() -> None:
    """Kill the quorum's leader until each release has won an election with the vote of the other."""
    winners = set()
    for _ in range(40):
        milena(ALL, *HEALTH, *WAIT)
        killed = quorum_leader(ALL)
        voters = [node for node in cluster.nodes if node is not killed]
        killed.kill()
        wait_until("another voter leads", lambda voters=voters: quorum_leader(voters[0].bootstrap) in voters)
        if voters[0].binary != voters[1].binary:
            winners.add(quorum_leader(voters[0].bootstrap).binary)
        killed.start()
        if winners == {OLD, NEW}:
            break
    equal(winners, {OLD, NEW}, "the winners")
    await_progress()


cluster = harness.Cluster("cluster", SETTINGS, Node)
ALL = cluster.addresses
cluster.start()
cluster.wait_until_formed()
milena(ALL, "topics", "create", "events", "--partitions", len(PARTITIONS), "--config=remote.storage.enable=true",
       "--config=segment.bytes=1048576", "--config=local.retention.bytes=1", "--config=flush.messages=1")
milena(ALL, "configs", "--alter", "--group", "workers",
       "--add-config", "share.auto.offset.reset=earliest,share.isolation.level=read_committed")
committed: list[str] = []
ending = threading.Event()
group = Consumer({"bootstrap.servers": ALL, "group.id": "positions", "log_level": 0})
worker = harness.Process("the share consumer", pathlib.Path("worker.log"))
worker.launch(["env", f"BROKERS={ALL}", sys.executable, pathlib.Path(__file__).with_name("share_worker.py"), "workers", "events"])
writer = threading.Thread(target=write, daemon=True)
writer.start()

with check("the previous release commits, uploads and delivers records"):
    await_progress()
for step, (number, binary) in enumerate(STEPS, 1):
    with check(f"step {step}: that continues after node {number} is {'upgraded' if binary == NEW else 'rolled back'}"):
        replace(number, binary)
    if step == 1:
        with check("voters of both releases elect each other"):
            elect_across_releases()
with check("that continues at the highest feature levels"):
    milena(ALL, "features", "upgrade", "--feature=milena.metadata.version=7", "--feature=share.version=2", "--feature=streams.version=1")
    await_progress()
ending.set()
writer.join(120)


def committed_offset() -> int:
    return int(harness.retry_read(lambda: group.committed([TopicPartition("events", 0)], 30))[0].offset)


stored: set[tuple[int, int]] = set()
with check("each partition has exactly the committed records, in order, and the group has the last committed offset"):
    wait_for_value("the offset", committed_offset, int(committed[-1].split(".")[0]))
    for partition in PARTITIONS:
        words = milena(ALL, "consume", "events", "-p", partition, "--until-end",
                       "--isolation-level=read_committed", "--format=%o %k ").stdout.split()
        equal(words[1::2], committed, f"the keys of partition {partition}")
        stored |= {(partition, int(offset)) for offset in words[::2]}
with check("the share group has received exactly those records, and none after its confirmation"):
    wait_for_value("the difference", lambda: stored ^ {it[1:] for it in deliveries()}, set())
    confirmed = set()
    for event, *record in deliveries():
        true(tuple(record) not in confirmed, f"{record} was delivered again")
        if event == "confirmed":
            confirmed.add(tuple(record))
print(f"{len(stored)} records")
worker.kill()
cluster.kill()

with check("the previous release replays the journal that this one leaves in a crash"):
    node = Node("single", ["log.flush.interval.messages=1"])
    node.start()
    milena(node.bootstrap, "topics", "create", "orders", "--partitions", 20)
    node.stop()
    node.binary = NEW
    node.start()
    milena(node.bootstrap, "perf", "produce", "--topic", "orders", "--num-records", 20_000, "--record-size", 100,
           "--key-distribution", "range", "--record-key-range", 1000)
    node.kill()
    node.binary = OLD
    node.start()
    equal(len(milena(node.bootstrap, "consume", "orders", "--from-beginning", "--until-end", "--format=%o ").stdout.split()), 20_000)
    node.kill()
finish()
