"""Runs the clients of a workload against a server, and samples both in windows.

Clients are separate processes that print lines:

    assigned                    a consumer has received its partitions
    received BUCKET:COUNT…      records since the last such line, by latency in units of 50 µs
    drained COUNT               records that the backlog reader has read since its last line
    sent COUNT                  a producer's total, once its standard input has ended and everything is acknowledged
"""
import collections
import dataclasses
import functools
import pathlib
import subprocess
import threading
import time
from collections.abc import Callable, Sequence

import brokers
import harness
import installs
from workloads import Workload

HERE = pathlib.Path(__file__).resolve().parent
OUT = brokers.ROOT / "target" / "versus"
BUCKET_MS = 0.05
TIMEOUT_SECONDS = 180
# One collector thread and one compiler tier, so that the client takes little CPU from the brokers.
JAVA_OPTIONS = ["-Xmx2G", "-Xmn32M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]


@dataclasses.dataclass
class Window:
    """The measurements of one interval. CPU, memory and files are totals over the brokers."""

    records_per_second: float
    cpu_us: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    resident_mib: float
    anonymous_mib: float
    open_files: int
    drained_per_second: float


@functools.cache
def java_client() -> list[str]:
    classes = OUT / "steady-classes"
    subprocess.run(["javac", "-nowarn", "-cp", harness.kafka.installed(), "-d", classes, HERE / "SteadyClient.java"], check=True)
    java, logging, flag, jars, name = harness.kafka.java("SteadyClient")
    return [java, *JAVA_OPTIONS, logging, flag, f"{jars}:{classes}", name]


def percentile_ms(buckets: collections.Counter[int], part: float) -> float:
    """Return the upper bound of the bucket that contains the percentile."""
    remaining = part * buckets.total()
    for bucket in sorted(buckets):
        remaining -= buckets[bucket]
        if remaining <= 0:
            return (bucket + 1) * BUCKET_MS
    return float("inf")


class Traffic:
    """Client processes, and the counts that they have reported."""

    def __init__(self, nodes: Sequence[harness.Process], copies: int = 1) -> None:
        self.nodes = nodes
        # How often each record is received.
        self.copies = copies
        self.processes: list[subprocess.Popen[str]] = []
        self.lock = threading.Lock()
        self.buckets: collections.Counter[int] = collections.Counter()
        self.totals: collections.Counter[str] = collections.Counter()
        self.start_window()

    def spawn(self, command: list[str]) -> subprocess.Popen[str]:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.processes.append(process)
        threading.Thread(target=self.read_reports, args=[process], daemon=True).start()
        return process

    def read_reports(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout:
            kind, *words = line.split()
            with self.lock:
                if kind == "received":
                    for word in words:
                        bucket, count = map(int, word.split(":"))
                        self.buckets[bucket] += count
                        self.totals[kind] += count
                else:
                    self.totals[kind] += int(words[0]) if words else 1

    def check_alive(self) -> None:
        for process in [*self.processes, *(node.process for node in self.nodes)]:
            if process.poll():
                raise RuntimeError(f"{process.args[0]} exited with status {process.returncode}")

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            self.check_alive()
            return condition()
        harness.wait_until(lambda: f"{what}: {dict(self.totals)}", holds, seconds=TIMEOUT_SECONDS, every=0.05)

    def start_window(self) -> collections.Counter[int]:
        """Start a new window, and return the latencies of the previous one."""
        with self.lock:
            buckets, self.buckets = self.buckets, collections.Counter()
            self.drained = self.totals["drained"]
        self.started = time.monotonic()
        self.cpu_ns = sum(node.cpu_ns() for node in self.nodes)
        return buckets

    def end_window(self, seconds: float) -> Window:
        """Wait until the current window has lasted this long, and return its measurements."""
        time.sleep(max(0, self.started + seconds - time.monotonic()))
        self.check_alive()
        started, cpu_ns, drained = self.started, self.cpu_ns, self.drained
        buckets = self.start_window()
        records = buckets.total() / self.copies
        return Window(records_per_second=records / (self.started - started),
                      cpu_us=(self.cpu_ns - cpu_ns) / 1e3 / max(records, 1),
                      p50_ms=percentile_ms(buckets, 0.5), p99_ms=percentile_ms(buckets, 0.99), max_ms=percentile_ms(buckets, 1),
                      resident_mib=sum(node.resident_kib() for node in self.nodes) / 1024,
                      anonymous_mib=sum(node.anonymous_kib() for node in self.nodes) / 1024,
                      open_files=sum(node.open_files() for node in self.nodes),
                      drained_per_second=(self.drained - drained) / (self.started - started))

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


class KafkaTraffic(Traffic):
    """The topics, producers and consumers of one workload."""

    def __init__(self, workload: Workload, server: harness.Broker | harness.Cluster, connection: dict[str, str]) -> None:
        super().__init__(server.nodes, workload.groups)
        self.workload = workload
        self.server = server
        self.connection = connection
        self.topics = [f"{workload.name}-{number}" for number in range(workload.topics)]

    def command(self, role: str, **options: object) -> list[str]:
        workload = self.workload
        program = java_client() if workload.client == "java" else [installs.python(), str(HERE / "rdkafka_client.py")]
        options = {"topics": ",".join(self.topics), "bytes": workload.record_bytes, "text": "yes" if workload.codec else "no",
                   **self.connection, **options}
        return [*program, role, *(f"{key}={value}" for key, value in options.items())]

    def administer_topics(self, *words: str) -> None:
        harness.milena("topics", "--bootstrap-server", self.server.bootstrap, *words, seconds=None)

    def start(self, backlog_records: int = 0) -> None:
        """Create the topics, write the backlog and start the clients. Return once records arrive."""
        workload = self.workload
        for topic in self.topics:
            self.administer_topics("--create", "--topic", topic, "--partitions", str(workload.partitions),
                                   *(word for setting in workload.topic_settings for word in ("--config", setting)))
        if backlog_records:
            subprocess.run(self.command("fill", records=backlog_records), check=True, timeout=3 * TIMEOUT_SECONDS)
        for group in range(workload.groups):
            self.spawn(self.command("consume", **{"group.id": f"{workload.name}-{group}",
                                                  "auto.offset.reset": "latest" if backlog_records else "earliest"}))
        self.wait_until("assignments", lambda: self.totals["assigned"] >= workload.groups * workload.topics)
        if backlog_records:
            # The consumer looks up the end of the log after its assignment. It would skip earlier records.
            time.sleep(2)
        self.start_producer()

    def start_producer(self) -> None:
        """Start producing, also after `finish`. Return once records arrive."""
        workload = self.workload
        received = self.totals["received"]
        transactional = {"transactional.id": workload.name} if workload.transaction_records else {}
        batches = {"batch.size": workload.batch_bytes} if workload.batch_bytes else {}
        self.producer = self.spawn(self.command(
            "produce", rate=workload.rate, producers=workload.producers, keys=workload.keys,
            transaction_records=workload.transaction_records,
            **{"linger.ms": 5, "compression.type": workload.codec or "none", **transactional, **batches}))
        self.wait_until("the first record", lambda: self.totals["received"] > received)
        self.start_window()

    def start_drain(self) -> None:
        self.spawn(self.command("drain", rate=self.workload.drain_rate, **{"group.id": "drain", "auto.offset.reset": "earliest"}))

    def finish(self) -> None:
        """Stop producing, and check that every group has received as many records as were sent."""
        sent = self.totals["sent"]
        self.producer.stdin.close()
        self.wait_until("the producer's total", lambda: self.totals["sent"] > sent)
        self.wait_until("the last records", lambda: self.totals["sent"] * self.copies <= self.totals["received"])
        # Duplicates could still arrive.
        time.sleep(1)
        if self.totals["sent"] * self.copies != self.totals["received"]:
            raise RuntimeError(f"records were duplicated: {dict(self.totals)}")

    def delete_topics(self) -> None:
        self.administer_topics("--delete", "--if-exists", "--topic", f"{self.workload.name}-[0-9]+")
