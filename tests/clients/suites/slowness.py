"""Three nodes with default timeouts keep serving over slow links and disks, with little CPU, and when nodes move or restart."""
import contextlib
import itertools
import os
import pathlib
import threading
import time
from collections.abc import Callable, Iterator

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from links import Links

import harness
from checks import Skip, check, equal, finish, true
from harness import Node, wait_until
from harness.cgroups import Cgroup
from operator_tools import HEALTH, WAIT, milena, milena_json

PARTITIONS = range(3)
SETTINGS = {"default.replication.factor": 3, "min.insync.replicas": 2, "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3, "leader.imbalance.check.interval.seconds": 1, "inter.broker.listener.name": "INTERNAL",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"}


class Cluster:
    """Three nodes that reach each other through relays. Clients connect directly."""

    def __init__(self, name: str, settings: dict[str, object] | None = None) -> None:
        self.links = Links()
        self.nodes = [Node(name, number, "broker,controller") for number in (1, 2, 3)]
        self.addresses = ",".join(node.bootstrap for node in self.nodes)
        self.internal_ports = [harness.free_port() for _ in self.nodes]
        controllers = [self.links.relay(node.port + 1) for node in self.nodes]
        voters = ",".join(f"{number}@{address}" for number, address in enumerate(controllers, 1))
        for node, controller, port in zip(self.nodes, controllers, self.internal_ports, strict=True):
            node.configure({
                "listeners": f"PLAINTEXT://{node.bootstrap},INTERNAL://127.0.0.1:{port},CONTROLLER://{node.controller}",
                "advertised.listeners": f"PLAINTEXT://{node.bootstrap},INTERNAL://{self.links.relay(port)},CONTROLLER://{controller}",
                "controller.quorum.voters": voters, **SETTINGS, **(settings or {})})

    def start(self) -> None:
        harness.start(*self.nodes)
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        milena(self.addresses, *HEALTH, *WAIT)

    def create_topic(self, name: str) -> None:
        milena(self.addresses, "topics", "create", name, "--partitions", len(PARTITIONS))

    def controller(self) -> Node:
        status = milena(self.addresses, "quorum", "describe", "--status").stdout
        return self.nodes[int(status.split("LeaderId:")[1].split()[0]) - 1]

    def wait_until_leading(self, node: Node) -> None:
        self.wait_until_healthy()
        elect = ("elect-leaders", "--election-type", "preferred", "--all-topic-partitions")
        wait_until(f"{node.name} leads its partitions", lambda: milena(self.addresses, *elect, status=None).returncode == 0)


@contextlib.contextmanager
def cluster_of(name: str, settings: dict[str, object] | None = None) -> Iterator[Cluster]:
    cluster = Cluster(name, settings)
    try:
        yield cluster
    finally:
        for node in cluster.nodes:
            node.kill()


def write(cluster: Cluster, value: str) -> None:
    producer = Producer({"bootstrap.servers": cluster.addresses, "enable.idempotence": True, "log_level": 0})
    errors: list[object] = []
    for partition in PARTITIONS:
        producer.produce("events", value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(90)
    equal(errors, [None] * len(PARTITIONS), f"the outcome of the writes {value}")


def survives_its_controller(cluster: Cluster) -> None:
    cluster.create_topic("events")
    write(cluster, "before")
    cluster.wait_until_healthy()
    cluster.controller().kill()
    killed_at = time.monotonic()
    write(cluster, "after")
    print(f"writes resumed after {time.monotonic() - killed_at:.1f} s", flush=True)
    alive = ",".join(node.bootstrap for node in cluster.nodes if not node.has_exited())
    milena(alive, "topics", "create", "more", "--replication-factor", 2)
    values = milena(alive, "consume", "events", "--until-end").stdout.split()
    equal(sorted(values), ["after"] * 3 + ["before"] * 3, "the records")


def is_reported_slow(cluster: Cluster) -> bool:
    return any(it["kind"] == "quorum-slow" for it in milena_json(cluster.addresses, *HEALTH, status=None)["problems"])


class Application(threading.Thread):
    """Commits transactions with records and a group's offset, with a pause between them."""

    def __init__(self, cluster: Cluster, name: str, pause: float) -> None:
        super().__init__(name=name, daemon=True)
        self.addresses = cluster.addresses
        self.pause = pause
        self.commits = 0
        self.ending = threading.Event()

    def run(self) -> None:
        common = {"bootstrap.servers": self.addresses, "reconnect.backoff.max.ms": 1000, "log_level": 0}
        consumer = Consumer({**common, "group.id": self.name})
        group = consumer.consumer_group_metadata()
        consumer.close()
        producer = Producer({**common, "transactional.id": self.name})
        self.retry(producer.init_transactions)
        for number in itertools.takewhile(lambda _: not self.ending.wait(self.pause), itertools.count()):
            producer.begin_transaction()
            try:
                for partition in PARTITIONS:
                    producer.produce("events", str(number), partition=partition)
                self.retry(producer.send_offsets_to_transaction, [TopicPartition("events", 0, number)], group)
                self.retry(producer.commit_transaction)
                self.commits += 1
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                self.retry(producer.abort_transaction)

    @staticmethod
    def retry(call: Callable[..., object], *arguments: object) -> None:
        while True:
            try:
                call(*arguments)
                return
            except KafkaException as error:
                if not error.args[0].retriable():
                    raise


@contextlib.contextmanager
def applications_of(cluster: Cluster, pauses: list[float]) -> Iterator[list[Application]]:
    cluster.create_topic("events")
    applications = [Application(cluster, f"application-{number}", pause) for number, pause in enumerate(pauses)]
    for application in applications:
        application.start()
    try:
        wait_for_commits(applications)
        yield applications
    finally:
        for application in applications:
            application.ending.set()


def wait_for_commits(applications: list[Application]) -> None:
    """Wait until each application has committed a transaction that it began after this call."""
    targets = [application.commits + 2 for application in applications]

    def stuck() -> list[str]:
        return [it.name for it, target in zip(applications, targets, strict=True) if it.commits < target]
    wait_until(lambda: f"all applications commit; {len(stuck())} do not: {stuck()}", lambda: not stuck(), seconds=60)


with check("at a round trip of a second, a cluster forms, passes its health check and replaces its controller"), cluster_of("far") as cluster:
    cluster.links.round_trip = 1.0
    cluster.start()
    true(is_reported_slow(cluster), "the health check does not mention the delay")
    survives_its_controller(cluster)

with check("with flushes of a second, a cluster passes its health check and replaces its controller"), cluster_of("disks") as cluster:
    cluster.start()
    tracers = [harness.Process("strace", pathlib.Path(f"strace-{node.number}.log")) for node in cluster.nodes]
    for tracer, node in zip(tracers, cluster.nodes, strict=True):
        tracer.launch(["strace", "-f", "-o", os.devnull, "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_exit=1s",
                       "-p", node.child.pid])
    wait_until("the health check mentions the delay", lambda: is_reported_slow(cluster), seconds=60)
    survives_its_controller(cluster)

with check("with a tenth of a core per node, a cluster forms and replaces its controller"), contextlib.ExitStack() as stack:
    cgroups = []
    for number in range(3):
        try:
            cgroups.append(Cgroup("cpu", f"milena-slow-{os.getpid()}-{number}", {"cpu.cfs_quota_us": 10_000}, {"cpu.max": 10_000}))
        except OSError as error:
            raise Skip(f"cannot create a cgroup: {error}") from None
        stack.callback(cgroups[-1].remove)
    cluster = stack.enter_context(cluster_of("throttled"))
    for node, cgroup in zip(cluster.nodes, cgroups, strict=True):
        node.launcher = cgroup.launcher()
    cluster.start()
    survives_its_controller(cluster)

# With this timeout, a connection that is not replaced outlasts the check.
with check("transactions continue after a node has returned at a new address"), cluster_of("moved", {"request.timeout.ms": 600_000}) as cluster:
    cluster.start()
    with applications_of(cluster, [0.05] * 3) as applications:
        moved = cluster.nodes[1]
        cluster.links.lose_machine(cluster.internal_ports[1], moved.port + 1)
        moved.kill()
        moved.start()
        cluster.wait_until_leading(moved)
        wait_for_commits(applications)

with check("busy and idle transactional librdkafka applications survive a rolling restart"), cluster_of("rolling") as cluster:
    cluster.start()
    with applications_of(cluster, [0.05, 0.5, 2, 5] * 3) as applications:
        for node in cluster.nodes:
            node.stop()
            wait_for_commits(applications)
            node.start()
            cluster.wait_until_leading(node)
        wait_for_commits(applications)

finish()
