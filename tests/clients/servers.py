"""The servers that the suites run against, with one interface: start, stop (SIGTERM), kill (SIGKILL), data_dir.

A server keeps its port and directory across restarts, so that clients can reconnect.
"""
import os
import pathlib
import random
import signal
import socket
import subprocess
import time

import kafka

ROOT = pathlib.Path(__file__).resolve().parents[2]


# Below the kernel's ephemeral range, so that no outgoing connection takes the port of a server that is restarting.
# The step keeps the default ports of metrics (+312) and the console (+463) away from these.
PORTS = range(20000, 32000, 10)
_claims: list[socket.socket] = []


def free_port() -> int:
    """Return a free port whose successor is also free (Kafka's controller uses it).

    An abstract socket claims both until this process exits, so that concurrent suites never choose the same pair.
    """
    while True:
        port = random.SystemRandom().choice(PORTS)
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0milena-clients-port-{port}")
            with socket.socket() as one, socket.socket() as two:
                one.bind(("127.0.0.1", port))
                two.bind(("127.0.0.1", port + 1))
        except OSError:
            claim.close()
            continue
        _claims.append(claim)
        return port


class Server:
    """The base class of all servers."""

    # The names of the checks to skip on this server, by suite.
    not_for_it = {}

    def __init__(self, directory, overrides=()):
        self.directory = pathlib.Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.port = free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.data_dir = self.directory / "data"
        self.overrides = [override.replace("{data}", str(self.data_dir)) for override in overrides]
        self.log = self.directory / "server.log"
        self.nodes = [self]


class Milena(Server):
    """The broker of this repository, from `$MILENA_BIN` or target/release/milena."""

    name = "milena"
    process = None
    starts = 0
    # A command that prepares the process and then executes its arguments, such as `env NAME=VALUE`.
    launcher: tuple[str, ...] = ()

    @staticmethod
    def install(profile="release"):
        """Return the path of the binary, or raise an error that explains how to build it."""
        binary = pathlib.Path(os.environ.get("MILENA_BIN", ROOT / "target" / profile / "milena"))
        if not binary.exists():
            raise RuntimeError(f"{binary} does not exist: run cargo build --profile {profile}, or set MILENA_BIN")
        return binary

    def binary(self):
        """Return the binary to start. If `$MILENA_BIN_BEFORE` names an earlier release, every other start uses it, so that a
        cluster runs mixed versions.
        """
        self.starts += 1
        before = os.environ.get("MILENA_BIN_BEFORE")
        return before if before and self.starts % 2 else self.install()

    def start(self):
        command = [*self.launcher, str(self.binary()), "serve", "--override", f"listeners=PLAINTEXT://{self.bootstrap}",
                   "--override", f"log.dirs={self.data_dir}"]
        for override in self.overrides:
            command += ["--override", override]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log,
                                            stderr=log, start_new_session=True)
        deadline = time.monotonic() + 30
        while True:
            if self.process.poll() is not None:
                raise RuntimeError(f"milena exited with status {self.process.returncode}, see {self.log}")
            try:
                socket.create_connection(("127.0.0.1", self.port), 1).close()
                return
            except OSError:
                if time.monotonic() > deadline:
                    self.kill()
                    raise RuntimeError(f"milena did not open its port, see {self.log}") from None
                time.sleep(0.02)

    def _end(self, number, seconds):
        if self.process is None or self.process.poll() is not None:
            return
        self.process.send_signal(number)
        try:
            self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise RuntimeError(f"milena did not stop within {seconds} s, see {self.log}") from None

    def stop(self):
        self._end(signal.SIGTERM, 30)

    def kill(self):
        self._end(signal.SIGKILL, 10)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)


class Cluster(Server):
    """A cluster of three Milena brokers. Start, stop and kill apply to all of them."""

    name = "milena"
    install = staticmethod(Milena.install)
    # Checks that assume a single broker.
    not_for_it = {
        "kcat": ["metadata of the cluster lists this broker as controller"],
        "librdkafka": ["admin: create a topic with counts and configs, and describe it", "admin: topic creation errors",
                       "admin: describe the cluster"],
        "java": ["admin: createTopics with the broker's defaults", "admin: createTopics rejects invalid requests",
                 "admin: describeTopics by name (DescribeTopicPartitions) and by id", "admin: describeCluster",
                 "admin: describeMetadataQuorum"],
        "franz-go": ["admin: api versions and metadata", "admin: describe log directories"],
        "tools": ["kafka-metadata-quorum, kafka-cluster, kafka-broker-api-versions"],
        "durability": ["DumpLogSegments reads every segment, index and snapshot without errors",
                       "a corrupt batch is reported by storage verify, returns CORRUPT_MESSAGE, and can be skipped by seeking",
                       "segments written by Apache Kafka are read back here",
                       "segments written here are read back by Apache Kafka"],
        "kafkajs": ["admin: describeCluster", "admin: fetchTopicMetadata"],
    }

    def __init__(self, directory, overrides=()):
        super().__init__(directory, overrides)
        self.nodes = [Milena(self.directory / f"broker-{number}", overrides) for number in (1, 2, 3)]
        self.bootstrap, self.data_dir = self.nodes[0].bootstrap, self.nodes[0].data_dir
        voters = ",".join(f"{number}@127.0.0.1:{node.port + 1}" for number, node in enumerate(self.nodes, 1))
        for number, node in enumerate(self.nodes, 1):
            listeners = f"PLAINTEXT://{node.bootstrap},CONTROLLER://127.0.0.1:{node.port + 1}"
            node.overrides += [f"node.id={number}", f"listeners={listeners}", f"controller.quorum.voters={voters}",
                               "default.replication.factor=3", "min.insync.replicas=2"]

    def start(self):
        for node in self.nodes:
            node.start()

    def stop(self):
        for node in self.nodes:
            node.stop()

    def kill(self):
        for node in self.nodes:
            node.kill()


class Kafka(Server):
    """Apache Kafka, as kafka.py runs it."""

    name = "kafka"
    started = False

    @staticmethod
    def install(profile="release"):
        return kafka.installed()

    def start(self):
        kafka.start(self.port, self.directory, self.overrides)
        self.started = True

    def stop(self):
        if self.started:
            kafka.stop(self.directory, "TERM")
        self.started = False

    def kill(self):
        if self.started:
            kafka.stop(self.directory, "KILL")
        self.started = False


SERVERS = {"milena": Milena, "cluster": Cluster, "kafka": Kafka}
