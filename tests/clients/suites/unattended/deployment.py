"""Three nodes with TLS, logins, ACLs for a group, the audit log, the registry, the HTTP API, tiering and tables, each on its own volume."""
import base64
import contextlib
import http.client
import json
import pathlib
import ssl
from typing import Any

import harness
from applications import PATIENT
from certificates import DAY, create_authority, issue
from clocks import control_clock
from harness import MONITORING, Node, stores
from harness.brokers import write_properties
from links import Links
from volumes import MIB, volume

PASSWORD = "unattended-secret"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
USERS = " ".join(f'user_{it}="{PASSWORD}"' for it in ("admin", "shop", "guest"))
FILE_SYSTEMS = ("ext4", "xfs", "ext4")
FREE_BYTES = 500 * MIB
# Each partition starts a segment every minute.
INODES = 20_000
WAREHOUSE = "s3://lake"
SETTINGS = {
    "default.replication.factor": 3, "min.insync.replicas": 2, "log.flush.interval.messages": 1,
    "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3, "share.coordinator.state.topic.num.partitions": 3,
    "listener.security.protocol.map": "CLIENTS:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL", "inter.broker.listener.name": "INTERNAL",
    "ssl.truststore.location": "ca.pem", "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.internal.ssl.client.auth": "required", "listener.name.controller.ssl.client.auth": "required",
    "listener.name.clients.plain.sasl.jaas.config": f"{PLAIN} {USERS};",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin;User:CN=node-1;User:CN=node-2;User:CN=node-3",
    "milena.registry.enable": "true", "milena.registry.https": "on", "milena.http.api.enable": "true", "milena.http.api.https": "on",
    "milena.tables.warehouse": WAREHOUSE, "milena.tables.config.file": "lake.properties",
    # These intervals fit weeks of operation into the run. All timeouts have their defaults.
    "milena.scrub.interval.ms": 30_000, "log.roll.ms": 60_000, "log.retention.check.interval.ms": 5000,
    "remote.log.manager.task.interval.ms": 2000, "milena.tier.backup.interval.ms": 10_000, "milena.tier.snapshot.interval.ms": 10_000,
    "leader.imbalance.check.interval.seconds": 10, "milena.tables.commit.interval.ms": 5000}


class Deployment:
    """The nodes reach each other through relays. Clients connect directly."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.links = Links()
        self.store = stores.Minio(pathlib.Path.cwd() / "minio")
        stack.callback(self.store.kill)
        self.store.start()
        self.nodes = [Node("node", number, "broker,controller") for number in (1, 2, 3)]
        self.addresses = ",".join(node.bootstrap for node in self.nodes)
        self.registry_ports = [harness.free_port() for _ in self.nodes]
        self.http_ports = [harness.free_port() for _ in self.nodes]
        self.store.create_bucket("lake")
        self.lake = {"s3.endpoint": self.store.url, "s3.access-key-id": stores.ACCESS_KEY, "s3.secret-access-key": stores.SECRET_KEY,
                     "s3.path-style-access": "true", "client.region": "us-east-1"}
        write_properties(pathlib.Path("lake.properties"), self.lake)
        for node, kind in zip(self.nodes, FILE_SYSTEMS, strict=True):
            stack.enter_context(volume(kind, node.data_dir, FREE_BYTES, INODES))
            stack.callback(node.kill)
        self.configure(dict(it.split("=", 1) for it in self.store.create_bucket("tier")))
        harness.start(*self.nodes)
        self.milena("cluster health --wait 60")

    def configure(self, tiering: dict[str, str]) -> None:
        create_authority()
        controllers = [self.links.relay(node.port + 1) for node in self.nodes]
        voters = ",".join(f"{number}@{address}" for number, address in enumerate(controllers, 1))
        for node, controller, registry, api in zip(self.nodes, controllers, self.registry_ports, self.http_ports, strict=True):
            issue(node, 100 * DAY)
            control_clock(node)
            internal = harness.free_port()
            node.configure({
                **SETTINGS, **tiering, "log.dirs": log_dir(node), "controller.quorum.voters": voters,
                "listeners": f"CLIENTS://{node.bootstrap},INTERNAL://127.0.0.1:{internal},CONTROLLER://{node.controller}",
                "advertised.listeners": f"CLIENTS://{node.bootstrap},INTERNAL://{self.links.relay(internal)},CONTROLLER://{controller}",
                "ssl.keystore.location": f"node-{node.number}.pem", "milena.audit.file": audit_file(node),
                "milena.registry.listener": f"127.0.0.1:{registry}", "milena.http.api.listener": f"127.0.0.1:{api}",
                "milena.http.listener": f"127.0.0.1:{node.port + MONITORING}"})
        write_properties(pathlib.Path("admin.properties"), {
            "security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": "ca.pem", "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f'{PLAIN} username="admin" password="{PASSWORD}";'})

    def client(self, user: str) -> dict[str, Any]:
        """Return the configuration of librdkafka for a user."""
        return {"bootstrap.servers": self.addresses, "security.protocol": "SASL_SSL", "ssl.ca.location": "ca.pem",
                "sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": PASSWORD, **PATIENT}

    def request(self, port: int, method: str, path: str, body: str | None = None) -> tuple[int, Any]:
        """Call the registry or the HTTP API as the user `shop`, and return the status and the JSON of the response."""
        login = base64.b64encode(f"shop:{PASSWORD}".encode()).decode()
        tls = ssl.create_default_context(cafile="ca.pem")
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=tls)) as connection:
            connection.request(method, path, body, {"Authorization": f"Basic {login}", "Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def milena(self, line: str, status: int | None = 0) -> harness.Result:
        return harness.milena(*line.split(), "-b", self.addresses, "--command-config", "admin.properties", status=status, seconds=300)

    def problems(self) -> list[dict[str, Any]]:
        """Return the problems and notices of the health check. If it reaches no broker, that is the only problem."""
        result = self.milena("cluster health --output json", status=None)
        if result.returncode == 2:
            return [{"kind": "unreachable", "severity": "critical", "message": result.text}]
        return list(json.loads(result.stdout)["problems"])


def log_dir(node: Node) -> pathlib.Path:
    return node.data_dir / "data"


def audit_file(node: Node) -> pathlib.Path:
    return node.data_dir / "audit.log"
