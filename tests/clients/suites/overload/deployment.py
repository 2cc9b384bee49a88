"""The brokers of one scenario, and the checks that apply to every scenario: liveness, memory, and a stable controller and ISRs."""
import os
import pathlib
import re
import shutil
from collections.abc import Callable, Mapping
from typing import Any

import harness
from checks import equal, true
from confluent_kafka.admin import AdminClient, NewTopic

from harness import MONITORING, http, wait_until
from .flood import Target
from .memory import MIB, MemoryCgroup, PeakMemory

# Small internal topics and short delays. No limit differs from its default.
SETTINGS = [
    "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "share.coordinator.state.topic.num.partitions=3",
    "group.initial.rebalance.delay.ms=0", "group.streams.initial.rebalance.delay.ms=0", "group.share.assignment.interval.ms=0",
    "group.share.min.heartbeat.interval.ms=200", "group.share.heartbeat.interval.ms=200",
    "group.consumer.min.heartbeat.interval.ms=500", "group.consumer.heartbeat.interval.ms=500",
    "log.initial.task.delay.ms=500", "log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=500",
    "log.cleaner.backoff.ms=300",
]
# The configuration of a topic that is written at full speed. Retention bounds its disk usage.
BOUNDED = {"segment.bytes": 32 * MIB, "retention.bytes": 32 * MIB}
DEADLINE_SECONDS = 60


class Deployment:
    """One broker or three. A scenario calls `start`; the runner calls `check_stability` and `close`."""

    def __init__(self, directory: pathlib.Path, node_count: int, is_full_size: bool, may_use_cgroups: bool) -> None:
        self.directory = directory
        self.is_full_size = is_full_size
        self.may_use_cgroups = may_use_cgroups
        self.server = (harness.Cluster if node_count > 1 else harness.Milena)(directory, SETTINGS)
        self.nodes: list[harness.Broker] = self.server.nodes
        self.bootstrap = ",".join(node.bootstrap for node in self.nodes)
        self.notes: list[str] = []
        self.cgroups: list[MemoryCgroup] = []
        self.memory = PeakMemory(self.nodes)
        self.memory_mib_max = 0
        self.expects_isr_changes = False
        self.has_started = False

    def size(self, short: int, full: int) -> int:
        return full if self.is_full_size else short

    def note(self, text: str) -> None:
        """Add a figure to the line that reports the scenario."""
        self.notes.append(text)

    def limit_memory(self, mib: int) -> None:
        """Give each broker this much memory: in a cgroup if possible, and otherwise by configuration. Call it before `start`."""
        self.memory_mib_max = mib
        try:
            if not self.may_use_cgroups:
                raise OSError("--no-cgroups")
            for node in self.nodes:
                self.cgroups.append(MemoryCgroup(f"milena-overload-{os.getpid()}-{node.port}", mib * MIB))
                node.launcher += self.cgroups[-1].launcher()
            self.note(f"{mib} MiB by cgroup")
        except OSError as error:
            self.note(f"{mib} MiB by milena.memory.bytes, without a cgroup ({error})")
            for node in self.nodes:
                node.overrides.append(f"milena.memory.bytes={mib * MIB}")

    def start(self, *settings: str, memory_mib_max: int = 256) -> None:
        """Start the brokers and wait for a controller. `memory_mib_max` bounds the peak unless `limit_memory` was called."""
        self.memory_mib_max = self.memory_mib_max or memory_mib_max
        for node in self.nodes:
            node.overrides += settings
        self.server.start()
        self.memory.start()
        self.wait_until_synced()
        self.admin = AdminClient(self.client_config())
        self.wait("all brokers are registered", lambda: len(self.admin.list_topics(timeout=30).brokers) == len(self.nodes))
        self.quorum_at_start = self.quorum()
        self.controller = self.nodes[self.quorum_at_start[0] - 1]
        self.others = [node for node in self.nodes if node is not self.controller]
        self.has_started = True

    def wait_until_synced(self) -> None:
        for node in self.nodes:
            self.wait(f"{node.bootstrap} is ready", lambda node=node: http(node.bootstrap, MONITORING, "/health/synced")[0] == 200)

    def client_config(self, settings: Mapping[str, object] | None = None) -> dict[str, Any]:
        return {"bootstrap.servers": self.bootstrap, "log_level": 0, **(settings or {})}

    def has_unexpected_exit(self) -> bool:
        return any(node.should_run and node.has_exited() for node in self.nodes)

    def wait(self, what: str, condition: Callable[[], object], seconds: int = DEADLINE_SECONDS) -> None:
        """Wait for a condition. It fails at once if a broker exits. After the start, a timeout may be a deadlock or a lost record."""
        def holds() -> object:
            true(not self.has_unexpected_exit(), f"a broker exited before: {what}")
            return condition()
        wait_until(what, holds, seconds=seconds, every=0.05, raises=harness.WaitTimeout if self.has_started else harness.RerunnableTimeout)

    def create(self, topic: str, partitions: int, config: Mapping[str, object] | None = None,
               leader: harness.Broker | None = None) -> list[Target]:
        """Create a topic with a replica on every node. Its partitions are led by `leader`, or by all nodes in turn."""
        count = len(self.nodes)
        leaders = [self.nodes.index(leader) if leader else partition % count for partition in range(partitions)]
        assignment = [[(first + step) % count + 1 for step in range(count)] for first in leaders]
        settings = {key: str(value) for key, value in (config or {}).items()}
        self.admin.create_topics([NewTopic(topic, partitions, replica_assignment=assignment, config=settings)])[topic].result(30)
        self.wait(f"every replica of {topic} exists", lambda: all(len(self.log_ends(node, topic)) == partitions for node in self.nodes))
        return [Target(self.nodes[first].bootstrap, topic, partition) for partition, first in enumerate(leaders)]

    def series(self, node: harness.Broker, name: str) -> dict[str, float]:
        """Return the values of a metric by their labels."""
        status, body = http(node.bootstrap, MONITORING, "/metrics")
        equal(status, 200, f"the status of /metrics ({body[:100]})")
        return {labels: float(value) for labels, value in re.findall(rf"^{name}(\{{.*\}})? (\S+)$", body, re.MULTILINE)}

    def metric(self, node: harness.Broker, name: str) -> float:
        """Return the value of a metric without labels."""
        return self.series(node, name)[""]

    def log_ends(self, node: harness.Broker, topic: str) -> dict[int, int]:
        series = self.series(node, "kafka_log_log_logendoffset")
        return {int(re.findall(r'partition="(\d+)"', labels)[0]): int(end)
                for labels, end in series.items() if f'topic="{topic}"' in labels}

    def check_records(self, topic: str, expected: int) -> None:
        """Check that every node stores exactly this many records of a topic that has no transactions."""
        def counts() -> list[int]:
            return [sum(self.log_ends(node, topic).values()) for node in self.nodes]
        self.wait(f"every node has {expected} records of {topic}", lambda: min(counts()) >= expected)
        equal(counts(), [expected] * len(self.nodes), f"the number of records of {topic} on each node")

    def quorum(self) -> tuple[int, int]:
        """Return the leader and the epoch of the metadata quorum, once all nodes agree on them."""
        views: set[tuple[int, int]] = set()

        def agree() -> bool:
            views.clear()
            for node in self.nodes:
                leader, epoch = (int(self.metric(node, f"kafka_server_raftmetrics_current_{name}")) for name in ("leader", "epoch"))
                views.add((leader, epoch))
            return len(views) == 1 and min(views)[0] > 0
        self.wait("the nodes agree on a controller", agree)
        return views.pop()

    def check_stability(self) -> None:
        equal(self.quorum(), self.quorum_at_start, "the controller and its epoch")
        zero = ["kafka_server_replicamanager_underreplicatedpartitions"]
        if not self.expects_isr_changes:
            zero += ["milena_isr_shrinks_total", "milena_isr_expands_total"]
        for name in zero:
            equal([self.metric(node, name) for node in self.nodes], [0] * len(self.nodes), f"{name} of each node")
        for node in self.nodes:
            equal(sum(self.series(node, "milena_actor_panics_total").values()), 0, f"the number of panics in {node.log}")

    def close(self) -> list[str]:
        """Kill the brokers, remove their data and cgroups, and return the violations of liveness and of the memory bound."""
        peak_mib = self.memory.sample()
        self.server.kill()
        failures = [crash for node in self.nodes for crash in node.crashes]
        if kills := sum(cgroup.oom_kills() for cgroup in self.cgroups):
            failures.append(f"the kernel killed {kills} of the brokers for lack of memory")
        if peak_mib > self.memory_mib_max:
            failures.append(f"a broker exceeded {self.memory_mib_max} MiB")
        self.note(f"peak {peak_mib:.0f} MiB")
        for cgroup in self.cgroups:
            cgroup.remove()
        for path in [self.directory / "tier", *(node.data_dir for node in self.nodes)]:
            shutil.rmtree(path, ignore_errors=True)
        return failures
