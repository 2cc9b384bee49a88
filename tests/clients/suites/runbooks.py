"""Every runbook is followed as typed, from the worst state that it covers, and the records are counted afterwards."""
import contextlib
import os
import re
import shutil
import struct
import time
from collections.abc import Iterator

import wire
from confluent_kafka import Producer

from checks import check, equal, finish, has, true
from harness import Node, start, wait_until
from runbook import COMMANDS, PARTITIONS, TYPED, Site, lose_power, restart, start_with_hold, typed
from volumes import SIZES, flood, small_cluster

OFFLINE = "A partition is offline"
FULL = "A disk is full"
DAMAGED = "A log is damaged"
OTHER_DISK = "One of several disks"
METADATA_DISK = "The only disk, or the metadata disk"
QUORUM = "The quorum is lost"
MAJORITY = "A majority of the voters have lost their disks"
MISSING_TOPIC = "Recovering a missing topic"
TRUNCATED = "Records were truncated"
HOLD = "Deletion is on hold"
LAG = "Consumer lag is growing"
TRANSACTION = "A transaction hangs"
COMBINED = ["broker,controller"] * 3
DEDICATED = ["broker"] * 3 + ["controller"] * 3
UNAVAILABLE = "milena topics --describe --unavailable-partitions"
EXAMPLE_PATH = "/var/lib/milena/truncated/orders-0.99-100.1798366000000.committed"
STORE = os.path.abspath("store")
QUICK_EXPIRY = {"log.retention.ms": "1000", "log.retention.check.interval.ms": "200", "remote.log.storage.system.enable": "true",
                "milena.tier.directory": STORE, "remote.log.manager.task.interval.ms": "500"}


@contextlib.contextmanager
def cluster(name: str, roles: list[str], settings: dict[str, str] | None = None, logins: bool = False,
            disks: tuple[str, ...] = ("",)) -> Iterator[Site]:
    site = Site(name, roles, settings, logins, disks)
    try:
        yield site
    finally:
        site.end()


def fill(site: Site) -> None:
    site.create_orders()
    for partition in range(PARTITIONS):
        site.produce(100, partition)


def wait_for_isr(site: Site, isr: str) -> None:
    site.wait_for("milena why partition orders-0", f"ISR [{isr}]")


def elect(site: Site) -> str:
    """Follow the steps for an offline partition whose last ISR does not return. Return the dry run's output."""
    site.wait_for(UNAVAILABLE, "orders")
    has(site.type(OFFLINE, "--unavailable-partitions"), "orders")
    has(site.type(OFFLINE, "orders-0"), "offline: no leader")
    plan = site.type(OFFLINE, "--dry-run")
    has(site.shell(UNAVAILABLE), "orders")
    has(site.type(OFFLINE, "--partition 0"), "Successfully completed leader election (UNCLEAN)", "becomes the leader")
    return plan


def finish_recovery(site: Site) -> None:
    """Follow the steps of a quorum recovery that come after all nodes have started."""
    site.type(MAJORITY, "--dry-run")
    site.type(MAJORITY, "--all-topic-partitions")
    wait_until("all voters are listed", lambda: len(re.findall("Leader|Follower", site.type(MAJORITY, "--replication"))) == 3)
    site.type(MAJORITY, "--ignore decision-needed")
    equal(site.shell(f"{UNAVAILABLE} && milena topics --describe --under-replicated-partitions").strip(), "", "impaired partitions")
    site.wait_until_healthy()
    has(site.type(HOLD, "--lift"), "The hold is lifted")
    site.verify()


def position(site: Site, node: Node) -> str:
    return str(re.findall(r"Position: +(\S+)", site.type(MAJORITY, "server.properties", node))[0])


with check("an unclean election chooses the replica that missed one record over two new disks"), cluster("behind", DEDICATED, logins=True) as site:
    one, two, three = site.brokers
    site.create_orders("--replica-assignment 1:2:3")
    site.produce(99)
    three.stop()
    site.produce(1)
    site.values.pop()
    lose_power(one, two)
    one.lose_disk()
    two.lose_disk()
    start(one, two, three)
    restart(three)
    plan = elect(site)
    true(bool(re.search(r"orders-0 +3 +no +0 +99 +unknown +becomes the leader", plan)), plan)
    has(plan, "its disk is lost", "at least 99 offsets")
    site.wait_until_healthy()
    site.verify()

with check("a broker that returns after the election saves its committed records, which are produced again"), cluster("late", DEDICATED) as site:
    one, two, three = site.brokers
    site.create_orders("--replica-assignment 1:2 --config min.insync.replicas=1")
    site.produce(99)
    two.stop()
    site.produce(21)
    one.stop()
    start(two)
    has(elect(site), "the broker is down", "bring it back first")
    site.produce(5)
    start(one)
    wait_for_isr(site, "2, 1")
    has(site.shell("milena cluster health", status=1), "records-truncated")
    equal(len(site.consumed()), 104, "the number of records")
    has(site.shell("milena log-dirs --remove-strays --execute", status=1), "may be the only copy")
    lose_power(one)
    start(one)
    path = re.findall(r"\S+/truncated/orders-0\.99-120\.\d+\.committed", site.type(TRUNCATED, "--list-strays"))[0]
    site.type(TRUNCATED, "> truncated.json", one, values={EXAMPLE_PATH: path})
    site.type(TRUNCATED, "< truncated.json", one)
    site.type(TRUNCATED, "--execute", values={EXAMPLE_PATH: path})
    site.wait_until_healthy()
    site.verify()

with check("after a power loss of all nodes, the replica that lost least leads"), cluster("power", COMBINED) as site:
    fill(site)
    lose_power(*site.nodes)
    # Each partition survives on another node.
    for partition, keeper in enumerate(site.nodes):
        for node in site.nodes:
            if node is not keeper:
                os.truncate(node.data_dir / f"orders-{partition}/00000000000000000000.log", 0)
    for node in site.nodes:
        (node.data_dir / "recovery-point-offset-checkpoint").unlink(missing_ok=True)
    start(*site.nodes)
    site.wait_until_healthy()
    site.verify()

for is_clean in (False, True):
    how = "clean stop and a restart between the steps" if is_clean else "power loss and emptied nodes that start too early"
    with check(f"the only survivor keeps all records through a quorum recovery, after a {how}"), \
            cluster(f"majority-{is_clean}", COMBINED, logins=not is_clean) as site:
        one, two, three = site.nodes
        fill(site)
        # The survivor is the active controller.
        while "LeaderId:               3" not in (status := site.shell("milena quorum describe --status")):
            # A leader that stops prefers the voter with the lowest id, so the other candidate stops first.
            restart(*((two, one) if "LeaderId:               1" in status else (one, two)))
            site.wait_until_healthy()
        lose_power(one, two)
        one.lose_disk()
        two.lose_disk()
        one.spawn()
        two.spawn()
        wait_until("the warning of the runbook", lambda: "those that lost their log cannot vote" in three.output())
        has(three.output(), "the metadata quorum has no leader")
        has(site.type(QUORUM, "--status", status=1), "cannot reach an active controller")
        one.stop()
        two.stop()
        if is_clean:
            three.stop()
        else:
            lose_power(three)
        plan = site.type(MAJORITY, "server.properties", three)
        equal("not shut down cleanly" in plan and "orders-0 [" in plan, not is_clean, "whether the plan names partitions at risk")
        has(site.type(MAJORITY, "server.properties --execute", three, stdin="yes\n"), "Node 3 is now the only voter")
        start(three)
        restart(three)
        start(one, two)
        if is_clean:
            equal(site.shell(UNAVAILABLE).strip(), "", "offline partitions")
        finish_recovery(site)

with check("the quorum is recovered from a broker after all controllers and a broker have lost their disks"), \
        cluster("controllers", DEDICATED, logins=True) as site:
    fill(site)
    lose_power(*site.nodes)
    survivors, controller = site.nodes[1:3], site.nodes[3]
    for node in site.nodes:
        if node not in survivors:
            node.lose_disk()
    positions = {node: position(site, node) for node in survivors}
    newest = max(survivors, key=lambda node: [int(part) for part in positions[node].split(":")])
    copy = site.home(controller) / "copy"
    shutil.copytree(newest.data_dir / "quorum", copy / "quorum")
    shutil.copy(newest.data_dir / "meta.properties", copy)
    site.type(MAJORITY, "--from /tmp/copy --execute", controller, stdin="yes\n", values={"/tmp/copy": copy})
    start(controller)
    for node in survivors:
        site.type(MAJORITY, "--rejoin=4:1250 --execute", node, stdin="yes\n", values={"4:1250": positions[newest]})
        start(node)
        restart(controller)
    start(*(node for node in site.nodes if node.has_exited()))
    finish_recovery(site)

os.mkdir(STORE)
with check("retention deletes nothing after a recovery from a log that lacks a topic and a longer retention"), \
        cluster("outdated", COMBINED, QUICK_EXPIRY) as site:
    one, two, three = site.nodes
    extend = "milena configs --alter --topic extended --add-config retention.ms=-1"
    site.shell("milena topics --create --topic extended --replica-assignment 3")
    wait_until("node 1 knows the topic", lambda: "extended" in site.shell(f"milena topics --bootstrap-server {one.bootstrap}"))
    one.stop()
    site.shell(extend)
    site.shell("milena topics --create --topic orders --replica-assignment 3,3,3 --config retention.ms=-1"
               " --config remote.storage.enable=true --config local.retention.ms=500 --config segment.ms=1000")
    site.produce(100)
    site.wait_for("milena offsets --topic orders --time earliest-local", "orders:0:100")
    site.shell("milena configs --alter --topic orders --delete-config local.retention.ms,segment.ms")
    site.shell("milena produce --topic extended", stdin="kept\n")
    site.produce(100, 1)
    three.stop()
    two.lose_disk()

    has(site.type(MAJORITY, "server.properties --execute", one, stdin="yes\n"), typed(HOLD, "--lift"))
    site.type(METADATA_DISK, "--rejoin --execute", three, stdin="yes\n")
    start(*site.nodes)
    site.type(MAJORITY, "--ignore decision-needed")
    # Without the hold, retention would run ten times.
    time.sleep(2)
    has(site.type(HOLD, "cluster hold"), "retention deletes records of extended", "/orders-1", "records under topics/")
    site.type(HOLD, "--lift", status=1)
    site.shell(extend)

    three.stop()
    site.shell(f"mkdir originals && mv {three.data_dir}/orders-* originals")
    start(three)
    has(site.type(MISSING_TOPIC, "tail -n 1", values={"orders-0": "orders-1"}), "lastOffset: 99 ", "partitionLeaderEpoch: ")
    site.type(MISSING_TOPIC, "retention.bytes=-1")
    three.stop()
    site.shell(f"cp -r originals/* {three.data_dir} && rm {three.data_dir}/orders-*/partition.metadata")
    start(three)
    topic_id = site.shell("cat originals/orders-0/partition.metadata").split()[-1]
    site.type(MISSING_TOPIC, "mkdir orders-0")
    site.type(MISSING_TOPIC, "> tiered.json", values={"topics/TOPIC_ID": f"{STORE}/topics/{topic_id}"})
    site.type(TRUNCATED, "< truncated.json", values={"truncated.json": "tiered.json"})

    shutil.rmtree(f"{STORE}/topics/{topic_id}")
    site.wait_until_healthy()
    has(site.type(HOLD, "--lift"), "The hold is lifted")
    # The expiry of a newer record shows that retention has run.
    site.shell("milena topics --create --topic expiring --replica-assignment 3 && echo expired | milena produce --topic expiring")
    site.wait_for("milena offsets --topic expiring --time earliest", "expiring:0:1")
    has(site.shell("milena consume --topic extended --from-beginning --until-end"), "kept")
    site.verify()

with check("a node that loses its metadata disk keeps the partitions of its other disk"), cluster("metadata", COMBINED, disks=("a", "b")) as site:
    three = site.nodes[2]
    site.create_orders("--replica-assignment 3,3,3,3")
    for partition in range(4):
        site.produce(25, partition)
    kept = sorted(int(path.name[-1]) for path in three.data_dir.glob("b/orders-*"))
    equal(len(kept), 2, "the partitions on the second disk")
    site.values = [value for partition in kept for value in site.values[25 * partition:25 * partition + 25]]
    lose_power(three)
    shutil.rmtree(three.data_dir / "a")
    wait_until("another node leads", lambda: re.search(r"LeaderId: +[12]", site.type(METADATA_DISK, "--status", status=None)))
    (three.data_dir / "a").mkdir()
    three.spawn()
    three.wait_for_exit()
    has(three.output(), "--rejoin")
    has(site.type(METADATA_DISK, "--rejoin --execute", three, stdin="yes\n"), "Start this node")
    equal(typed(METADATA_DISK, "milena server.properties"), "milena server.properties")
    start(three)
    restart(three)
    wait_until("it votes", lambda: len(re.findall("Leader|Follower", site.type(METADATA_DISK, "--replication"))) == 3)
    has(site.shell("milena replicate --replication-factor 3 --topic orders --execute", status=1), "is offline")
    has(site.shell("milena elect-leaders --election-type unclean --all-topic-partitions"), "becomes the leader, without local records")
    site.type(METADATA_DISK, "--wait 3600")
    site.type(METADATA_DISK, "--all-topic-partitions")
    site.shell("milena replicate --replication-factor 3 --topic orders --execute")
    for partition in range(4):
        site.produce(1, partition)
    site.verify()

    # One of several disks: the intact one has the metadata.
    lose_power(three)
    lost = {"/data/disk2": three.data_dir / "b"}
    has(site.type(OTHER_DISK, "--execute", three, status=1, values=lost), "is not lost")
    shutil.rmtree(three.data_dir / "b")
    (three.data_dir / "b").mkdir()
    has(site.type(OTHER_DISK, "server.properties", three), f"missing  {three.data_dir}/b")
    site.type(OTHER_DISK, "--execute", three, values=lost)
    start(three)
    has(three.output(), "formatted the log directory", "partitions were recreated empty")
    site.wait_until_healthy()
    site.nodes[0].stop()
    site.verify()

with check("a backup of stopped nodes is restored"), cluster("backup", COMBINED, logins=True) as site:
    fill(site)
    site.shell("milena groups --reset-offsets --group billing --topic orders --to-offset 7 --execute")
    for node in site.nodes:
        node.stop()
    for node in site.nodes:
        site.type("Backup", ".", node, values={"/var/lib/milena": node.data_dir})
    start(*site.nodes)
    site.wait_until_healthy()
    site.shell("milena topics --delete --topic orders")
    lose_power(*site.nodes)
    for node in site.nodes:
        shutil.rmtree(node.data_dir)
        node.data_dir.mkdir()
        site.type("Restore", "node-1.tar", node, values={"/var/lib/milena": node.data_dir})
        has(site.type("Restore", "/var/lib/milena", node, values={"/var/lib/milena": node.data_dir}), "0 damaged places")
    start_with_hold(*site.nodes)
    site.type("Restore", "--ignore decision-needed")
    site.wait_until_healthy()
    has(site.type(HOLD, "--lift"), "The hold is lifted")
    has(site.type("Restore", "--topic orders"), "orders:0:100")
    has(site.type("Restore", "--all-groups"), "billing")
    has(site.type("Restore", "--deleted"), "No deleted topic")
    site.verify()

UNVERIFIED = {"transaction.partition.verification.enable": "false", "transaction.max.timeout.ms": "900000"}
with cluster("routine", COMBINED, UNVERIFIED) as site:
    fill(site)

    with check("a lagging group keeps its records, or skips them"):
        site.shell("milena groups --reset-offsets --group billing --topic orders --to-offset 7 --execute")
        has(site.type(LAG, "--describe --group billing"), "has no active members", " 93 ")
        site.type(LAG, "why group billing")
        site.type(LAG, "retention.ms=1209600000")
        site.type(LAG, "--execute")
        true(" 93 " not in site.shell("milena groups --describe --group billing"), "the group still lags")
        site.verify()

    def open_transactions() -> list[str]:
        rows = site.type(TRANSACTION, "describe-producers --topic orders --partition 0").splitlines()[1:]
        return [row.split()[-1] for row in rows if row.split()[-1] != "None"]

    with check("an open transaction whose producer is gone is aborted"):
        producer = Producer({"bootstrap.servers": site.nodes[0].bootstrap, "transactional.id": "writer", "log_level": 0})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("orders", b"never committed", partition=0)
        equal(producer.flush(60), 0, "unsent records")
        equal(open_transactions(), ["100"])
        has(site.type(TRANSACTION, "transactions list"), "writer")
        site.type(TRANSACTION, "transaction writer")
        site.type(TRANSACTION, "--transactional-id writer")
        wait_until("no transaction is open", lambda: not open_transactions())

    with check("a transaction that no coordinator tracks is aborted in its partition"):
        leader = site.nodes[int(re.findall(r"now: leader (\d)", site.shell("milena why partition orders-0"))[0]) - 1]
        record = b"\x00\x00\x00\x01" + wire.varint(7) + b"hanging\x00"
        yesterday = int(time.time() - 86_400) * 1000
        batch = wire.batch_of(wire.varint(len(record)) + record, 1, yesterday, codec=0x10, producer=(987_654, 0, 0))
        connection = wire.Connection(leader.bootstrap)
        data = wire.many([wire.text("orders") + wire.many([struct.pack(">ii", 0, len(batch)) + batch])])
        connection.send(wire.PRODUCE, 7, wire.text("unknown") + struct.pack(">hi", -1, 10_000) + data)
        error, offset = connection.produced()
        equal(error, 0, "the error code")
        has(site.type(TRANSACTION, "find-hanging --topic orders --partition 0"), "987654")
        site.type(TRANSACTION, "--start-offset 100", values={"100": offset})
        wait_until("no transaction is open", lambda: not open_transactions())
        committed = site.shell("milena consume --topic orders --from-beginning --until-end --isolation-level read_committed")
        equal(sorted(re.findall(r"order-\d+|hanging|never committed", committed)), sorted(site.values), "the committed records")

    with check("a scrub shows that the logs are intact"):
        has(site.type(DAMAGED, "--broker-list 3"), "no damage")

for kind in SIZES:
    with check(f"each remedy for a full disk lets writes resume on {kind}"), small_cluster("full", kind) as site:
        fill(site)
        site.shell("milena topics --create --topic scratch --partitions 1")
        for ending, values in (("--offset 5000000", {"orders": "scratch", "--offset 5000000": "--offset=-1"}),
                               ("retention.ms=3600000", {"orders": "scratch", "3600000": 1000}), ("--topic scratch", {})):
            site.shell("milena configs --alter --topic scratch --add-config retention.ms=-1")
            with flood(site, "scratch", 1):
                has(site.type(FULL, "--broker-list 3"), "usableBytes", "scratch-0")
                site.type(FULL, "--remove-strays", values={"--remove-strays": "--remove-strays --execute"})
            site.type(FULL, ending, values=values)
            site.produce(10)
            site.type(FULL, "--wait 600")
        site.verify()

with check("a limit that is reached is raised without a restart"):
    with cluster("limit", COMBINED[:1], {"milena.groups.max": "1", "default.replication.factor": "1", "min.insync.replicas": "1"}) as site:
        site.shell("milena topics --create --topic orders --replication-factor 1")
        commit = "milena groups --reset-offsets --topic orders --to-earliest --execute --group"
        site.shell(f"{commit} billing && ! {commit} shipping")
        has(site.shell("! milena cluster health"), "milena.groups.max refuses requests")
        site.type("A limit is reached", "milena.groups.max=200000")
        site.shell(f"{commit} shipping && milena cluster health")

with check("every command of the runbooks has been run"):
    equal(sorted({(section, line) for section, lines in COMMANDS.items() for line in lines} - TYPED), [], "the commands that were not run")

finish()
