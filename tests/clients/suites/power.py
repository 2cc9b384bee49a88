"""Real power losses lose nothing that a broker with log.flush.interval.messages=1 has acknowledged."""
import contextlib
import itertools
import random
import re
import time
from collections.abc import Iterator

from applications import PATIENT, Ledger, Writer
from checks import check, equal, finish, has, true
from harness import Node, start, wait_until
from runbook import Site
from volumes import SIZES, bootstrap, cut_power, small_cluster, take_bytes

PARTITIONS = 80
ROUNDS = 4
SETTINGS = {"log.flush.interval.messages": "1", "offsets.topic.num.partitions": "3", "group.initial.rebalance.delay.ms": "0"}


class Load:
    def __init__(self, site: Site) -> None:
        client = {"bootstrap.servers": bootstrap(site), **PATIENT}
        self.orders = Writer(client, "orders", PARTITIONS, 0.005)
        self.ledger = Ledger(client, 0.005)

    def await_progress(self) -> None:
        records, transactions = self.orders.progress(), self.ledger.progress()
        wait_until(lambda: f"progress; {self.orders.progress()} records, {self.ledger.progress()} transactions",
                   lambda: self.orders.progress() > records + 2500 and self.ledger.progress() > transactions + 10, seconds=30)

    def end(self) -> None:
        self.orders.ending.set()
        self.ledger.ending.set()

    def finish_and_verify(self) -> None:
        self.await_progress()
        self.end()
        for application in (self.orders, self.ledger):
            application.finish()
            application.verify()


@contextlib.contextmanager
def loaded(name: str, kind: str, count: int) -> Iterator[tuple[Site, Load]]:
    single = {"offsets.topic.replication.factor": "1", "transaction.state.log.replication.factor": "1",
              "transaction.state.log.min.isr": "1"} if count == 1 else {}
    with small_cluster(name, kind, count, {**SETTINGS, **single}) as site:
        site.shell("milena topics --create --topic ledger --partitions 3")
        site.create_orders(f"--partitions {PARTITIONS}")
        load = Load(site)
        try:
            yield site, load
        finally:
            load.end()


def verify(site: Site, node: Node, status: int | None) -> str:
    return site.shell(f"milena storage verify {node.data_dir / 'data'}", status=status)


def bytes_only_in_journal(site: Site, node: Node) -> int:
    """Unacknowledged batches may be torn, which also counts as damage."""
    return sum(map(int, re.findall(r"the only copy of (\d+) bytes", verify(site, node, None))))


def interrupt_replay(node: Node, seconds: float) -> None:
    node.spawn()
    time.sleep(seconds)
    cut_power(node)


timing = random.Random(1)
for kind, count in itertools.product(SIZES, (1, 3)):
    with check(f"{count} nodes on {kind} lose power under load, and again while they start"), loaded(f"power{count}", kind, count) as (
            site, load):
        restored = 0
        for _ in range(ROUNDS):
            load.await_progress()
            cut_power(*site.nodes)
            restored += sum(bytes_only_in_journal(site, node) for node in site.nodes)
            for node in site.nodes:
                interrupt_replay(node, timing.uniform(0.005, 0.05))
            start(*site.nodes)
        load.finish_and_verify()
        true(restored > 0, "no power loss has dropped a record from a segment")
        site.wait_until_healthy()
        for node in site.nodes:
            node.stop()
            equal(list(node.data_dir.glob("data/milena-journal")), [], "the journal after a clean shutdown")
            true("journal" not in (node.data_dir / "data/meta.properties").read_text(), "the directory is still marked")
            has(verify(site, node, 0), "0 damaged places, 0 notes")

for kind in SIZES:
    with check(f"{kind}: the journal is replayed although another program has taken every byte"), loaded("full", kind, 1) as (site, load):
        node, = site.nodes
        load.await_progress()
        cut_power(node)
        take_bytes(node.data_dir)
        node.start()
        has(node.output(), "replayed the journal")
        (node.data_dir / "ballast").unlink()
        load.finish_and_verify()

with check("a deleted journal is reported"), loaded("deleted", "ext4", 1) as (site, load):
    node, = site.nodes
    load.await_progress()
    cut_power(node)
    load.end()
    (node.data_dir / "data/milena-journal").unlink()
    has(verify(site, node, 1), "milena-journal: the file is missing")
    node.start()
    has(node.output(), "recent records may be missing")

with check("a broker that flushes no topic has no journal"), small_cluster("default", "ext4", 1) as site:
    site.create_orders(f"--partitions {PARTITIONS}")
    site.shell("milena perf produce --topic orders --num-records 20000 --record-size 100 --key-distribution range "
               "--record-key-range 1000")
    equal(list(site.nodes[0].data_dir.glob("**/milena-journal*")), [], "the files of a journal")
finish()
