"""The hold on deletion keeps records through recoveries, health lists the pending decisions, and no schema id is issued twice."""
import contextlib
import json
import pathlib
import shutil
import struct
import time
import urllib.request
from collections.abc import Iterator

import wire

from checks import check, equal, finish, has, true
from harness import Node, free_port, start, wait_until
from runbook import Site, restart, start_with_hold

SINGLE = ["broker,controller"]
COMBINED = SINGLE * 3
QUICK = {"log.retention.check.interval.ms": "200", "log.initial.task.delay.ms": "0", "log.cleaner.backoff.ms": "200",
         "offsets.retention.check.interval.ms": "200", "default.replication.factor": "1", "min.insync.replicas": "1"}
TIERING = "remote.storage.enable=true,segment.ms=1000,local.retention.ms=500"
HEALTH = "milena cluster health"
LIFT = "milena cluster hold --lift"
OFFSET_COMMIT = 8


@contextlib.contextmanager
def cluster(name: str, roles: list[str], settings: dict[str, str] | None = None, disks: tuple[str, ...] = ("",)) -> Iterator[Site]:
    site = Site(name, roles, {**QUICK, **(settings or {})}, disks=disks)
    try:
        yield site
    finally:
        site.end()


def store(name: str) -> dict[str, str]:
    return {"remote.log.storage.system.enable": "true", "milena.tier.directory": str(pathlib.Path(name).absolute()),
            "remote.log.manager.task.interval.ms": "500"}


def upload(site: Site, partition: int = 0) -> None:
    site.produce(20, partition)
    offsets = "milena offsets --topic orders --time"
    wait_until("orders is only in the store", lambda: site.shell(f"{offsets} earliest-local") == site.shell(f"{offsets} latest"))


def back_up(node: Node) -> None:
    node.stop()
    shutil.copytree(node.data_dir, f"{node.data_dir}.backup")
    start(node)


def roll_back(node: Node) -> None:
    node.stop()
    node.lose_disk()
    shutil.copytree(f"{node.data_dir}.backup", node.data_dir)


def stop_first(site: Site) -> None:
    """Stop node 1, which then misses all metadata changes."""
    site.shell(f"{HEALTH} --wait 120 -b {site.nodes[0].bootstrap}")
    site.nodes[0].stop()


def recover_from_first(site: Site) -> None:
    one, two, three = site.nodes
    three.stop()
    two.lose_disk()
    site.shell("milena storage recover-quorum server.properties --execute --force", one)
    site.shell("milena storage recover-quorum server.properties --rejoin --execute --force", three)
    start(*site.nodes)


def let_retention_run() -> None:
    """Wait for ten rounds. Nothing shows that a round has deleted nothing."""
    time.sleep(2)


def accepts_write(site: Site) -> bool:
    return "written" in site.shell("echo early | timeout 8 milena produce --topic orders && echo written", status=None).split()


def commit_briefly(node: Node) -> bool:
    """Commit offset 7 for the group `billing`, with a retention of one millisecond."""
    connection = wire.Connection(node.bootstrap)
    offsets = wire.many([wire.text("orders") + wire.many([struct.pack(">iq", 0, 7) + wire.text("")])])
    connection.send(OFFSET_COMMIT, 2, wire.text("billing") + struct.pack(">i", -1) + wire.text("") + struct.pack(">q", 1) + offsets)
    response = connection.receive()
    response.take("i")
    response.text()
    return response.take("iih")[2] == 0


with check("a start with the hold deletes nothing but what the operator deletes, until it is lifted"), cluster("start", SINGLE) as site:
    node = site.nodes[0]
    site.create_orders("--partitions 1 --config segment.ms=1")
    site.produce(10)
    site.produce(10)
    node.stop()
    node.config.write_text(node.config.read_text() + "log.retention.ms=1\n")
    start_with_hold(node)
    site.shell("milena groups --reset-offsets --group billing --topic orders --to-offset 0 --execute")
    wait_until("the offset is committed", lambda: commit_briefly(node))
    let_retention_run()
    site.verify()
    has(site.shell("milena groups --describe --group billing"), " 7 ")
    has(site.shell(LIFT, status=1), "retention deletes records of orders", "was started with", "nothing was changed")
    site.shell("milena delete-records --topic orders --partition 0 --offset 10")
    wait_until("the segment is deleted", lambda: not (node.data_dir / f"orders-0/{0:020}.log").exists())
    equal(len(site.consumed()), 10, "the number of records")
    has(site.shell(f"{LIFT} --accept-retention", status=1), "offsets of inactive groups expire, such as those of billing")
    site.shell(f"{LIFT} --force")
    site.wait_for("milena offsets --topic orders --time earliest", "orders:0:20")
    wait_until("the offset expires", lambda: " 7 " not in site.shell("milena groups --describe --group billing", status=None))
    restart(node)
    equal(json.loads(site.shell("milena cluster hold --output json")), {"isHeld": False, "problems": []})

with check("compaction must be accepted, and new topics do not prevent a lift"), cluster("table", SINGLE) as site:
    site.shell("milena cluster hold --set")
    site.create_orders("--partitions 1 --config cleanup.policy=compact")
    wait_until("the review lists the topic", lambda: "compaction keeps only" in site.shell("milena cluster hold"))
    has(site.shell(LIFT, status=1), "compaction keeps only", "--accept-retention")
    churn = "for n in $(seq 60); do milena topics create new-$n; sleep 0.1; done"
    has(site.shell(f"({churn}) >/dev/null & {LIFT} --accept-retention; status=$?; wait; exit $status"), "The hold is lifted")

with check("the hold is not lifted on the review of earlier settings"), cluster("race", SINGLE) as site:
    site.create_orders("--partitions 1")
    site.produce(5)
    site.shell("milena cluster hold --set")
    for _ in range(2):
        site.shell("milena configs --alter --topic orders --add-config retention.ms=-1")
        site.wait_until_healthy()
        refusal = site.shell(f"milena configs --alter --topic orders --add-config retention.ms=1 && {LIFT}", status=1)
        has(refusal, "deletes records of orders")
    site.verify()
    site.shell(f"{LIFT} --accept-retention")
    site.wait_for("milena offsets --topic orders --time earliest", "orders:0:5")

with check("a hold reaches the brokers from a controller's start or a command, and one that is down blocks its lifting"), \
        cluster("running", ["broker", "broker", "controller"]) as site:
    one, two, controller = site.nodes
    site.create_orders("--replica-assignment 2")
    site.produce(10)
    controller.stop()
    start_with_hold(controller)
    site.wait_until_healthy()
    has(site.shell("milena cluster hold"), "Deletion is on hold")
    site.wait_until_healthy()
    has(site.shell(LIFT), "The hold is lifted")
    has(site.shell("milena cluster hold --set"), "Deletion is on hold")
    site.shell("milena configs --alter --topic orders --add-config retention.ms=1")
    restart(two)
    let_retention_run()
    site.verify()
    two.stop()
    has(site.shell(LIFT, status=1), "broker-fenced")
    site.shell(f"{LIFT} --force")
    start(two)
    site.wait_for("milena offsets --topic orders --time earliest", "orders:0:10")

with check("restored disks serve the later uploads of a store that is mounted late"), cluster("late", SINGLE, store("late-store")) as site:
    node = site.nodes[0]
    site.create_orders("--partitions 1")
    site.shell(f"milena configs --alter --topic orders --add-config {TIERING}")
    upload(site)
    back_up(node)
    upload(site)
    site.shell("milena topics --alter --topic orders --partitions 2")
    upload(site, 1)
    roll_back(node)
    unmounted = pathlib.Path("late-store").rename("unmounted")
    start_with_hold(node)
    true(not accepts_write(site), "a record has taken the offset of an uploaded one")
    has(site.shell(HEALTH, status=1), "critical [decision-needed]", "waits for the object store", "orders-0")
    unmounted.rename("late-store")
    site.wait_for(HEALTH, "/1/ (orders-1)")
    site.shell("milena topics --alter --topic orders --partitions 2")
    site.wait_until_healthy()
    site.shell(LIFT)
    upload(site)
    site.verify()

with check("no tiered record is skipped after a recovery from a log that lacks the tiering"), \
        cluster("untiered", COMBINED, store("untiered-store")) as site:
    site.create_orders("--replica-assignment 3")
    stop_first(site)
    site.shell(f"milena configs --alter --topic orders --add-config {TIERING}")
    upload(site)
    recover_from_first(site)
    earliest = site.shell("timeout 5 milena offsets --topic orders --time earliest", status=None)
    true("orders:0:20" not in earliest, "consumers skip the tiered records")
    remedy = "milena configs --alter --topic orders --add-config remote.storage.enable=true"
    site.wait_for(HEALTH, remedy)
    site.shell(remedy)
    site.wait_until_healthy()
    site.shell(LIFT)
    site.verify()

with check("health fails while a partition is empty and another directory has its records"), cluster("strays", COMBINED) as site:
    site.create_orders("--replica-assignment 1")
    stop_first(site)
    site.shell("milena topics --delete --topic orders")
    for topic in ("orders", "missing"):
        site.shell(f"milena topics --create --topic {topic} --replica-assignment 3")
    site.shell("milena produce --topic missing", stdin="kept\n")
    site.produce(20)
    recover_from_first(site)
    equal(site.consumed(), [], "the records")
    has(site.shell(f"{HEALTH} --wait 5", status=1), "warning [decision-needed]", "/orders-0.", "/missing-0,")
    site.shell("milena topics --create --topic missing --replica-assignment 1")
    site.wait_for("milena log-dirs --list-strays", "/missing-0.")
    site.shell(f"milena dump-log --output json {site.nodes[2].data_dir}/orders-0.*-stray | milena produce --topic orders --input json")
    site.shell("milena log-dirs --remove-strays --execute")
    site.wait_until_healthy()
    site.shell(LIFT)
    site.verify()


class Schemas:
    """Enables the registry of a cluster, and checks that each new schema gets a new id."""

    def __init__(self, site: Site) -> None:
        self.ids: list[int] = []
        self.ports = {node: free_port() for node in site.brokers}
        for node, port in self.ports.items():
            node.config.write_text(f"{node.config.read_text()}milena.registry.enable=true\nmilena.registry.listener=127.0.0.1:{port}\n")
        restart(*site.brokers)

    def register(self, node: Node) -> int:
        size = len(self.ids) + 1
        body = json.dumps({"schema": json.dumps({"type": "fixed", "name": "F", "size": size})}).encode()

        def post() -> int | None:
            url = f"http://127.0.0.1:{self.ports[node]}/subjects/{size}/versions"
            with contextlib.suppress(OSError), urllib.request.urlopen(url, body, 60) as response:
                return int(json.load(response)["id"])
            return None
        found = wait_until("the schema is registered", post)
        true(found not in self.ids, f"id {found} was issued twice")
        self.ids.append(found)
        return found


ELECT = "milena elect-leaders --election-type unclean --all-topic-partitions"
with check("no schema id is issued twice after unclean elections"), \
        cluster("election", ["broker", "broker", "controller"], {"offsets.topic.replication.factor": "2"}) as site:
    one, two = site.brokers
    schemas = Schemas(site)
    schemas.register(one)
    site.wait_until_healthy()
    two.stop()
    equal(schemas.register(one), 2, "the id after a clean failover")
    # The second election loses the skip of the first.
    for old, new in ((one, two), (two, one)):
        old.stop()
        start(new)
        # The last broker stops without a controlled shutdown, and is fenced shortly afterwards.
        site.wait_for("milena topics --describe --unavailable-partitions", "_schemas")
        site.shell(ELECT)
        equal(schemas.register(new) + 1, schemas.register(new), "the next id")

with check("no schema id is issued twice after a recovery from a log that lacks _schemas"), cluster("registry", COMBINED) as site:
    schemas = Schemas(site)
    stop_first(site)
    schemas.register(site.nodes[2])
    recover_from_first(site)
    schemas.register(site.nodes[2])

with check("no schema id is issued twice after two restores of one backup"), cluster("rollback", SINGLE) as site:
    node = site.nodes[0]
    schemas = Schemas(site)
    schemas.register(node)
    back_up(node)
    node.kill()
    start(node)
    equal(schemas.register(node), 2, "the id after a crash")
    for _ in range(2):
        roll_back(node)
        # The first id grows by one per second.
        time.sleep(1)
        start_with_hold(node)
        schemas.register(node)

with check("no schema id is issued twice after the loss of the only replica's disk"), cluster("disk", SINGLE, disks=("a", "b")) as site:
    node = site.nodes[0]
    site.create_orders("--partitions 1")
    site.produce(1)
    schemas = Schemas(site)
    schemas.register(node)
    node.stop()
    lost = node.data_dir / "b"
    true((lost / "_schemas-0").exists(), "_schemas is on the metadata disk")
    shutil.rmtree(lost)
    # As the manuals of earlier releases describe it, and with a tab.
    known = node.data_dir / "a/milena-log-dirs"
    known.write_text(known.read_text().replace(f" {lost}", "\tgone"))
    start(node)
    schemas.register(node)

finish()
