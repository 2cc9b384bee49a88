"""Kafka's tools and `milena` administer a cluster through its controller listeners (KIP-919).

The runner's cluster has combined nodes. A second cluster has dedicated controllers with SASL and an authorizer.
"""
import json
import os
import pathlib

from checks import check, equal, finish, has, true
from harness import CONSOLE, MONITORING, Node, form, http, milena, start, wait_for_value, wait_until
from kafka_tools import TOOLS, tool
from operator_tools import milena_text

BROKERS = os.environ["BROKERS"]
CLASSES = {"features": "FeatureCommand", "configs": "ConfigCommand", "acls": "AclCommand", "quorum": "MetadataQuorumCommand",
           "brokers": "ClusterTool", "reassign": "reassign.ReassignPartitionsCommand"}


class Target:
    """A controller address with a login, for both implementations of a tool."""

    def __init__(self, address: str, user: str | None = None) -> None:
        self.options = ["--bootstrap-controller", address]
        if user:
            login = pathlib.Path(f"{user}.properties")
            login.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={jaas(user)};\n")
            self.options += ["--command-config", str(login)]

    def java(self, command: str, line: str, status: int = 0) -> str:
        # kafka-cluster takes these options after its subcommand, and the other tools before it.
        arguments = [*line.split(), *self.options] if command == "brokers" else [*self.options, *line.split()]
        return str(tool(TOOLS + CLASSES[command], *arguments, server=False, status=status, seconds=120))

    def ours(self, command: str, line: str, status: int | None = 0) -> str:
        return milena_text(command, *line.split(), *self.options, status=status)

    def both(self, command: str, line: str, *expected: str) -> None:
        wait_until(f"{command} {line} prints {expected}", lambda: all(part in self.ours(command, line) for part in expected))
        has(self.java(command, line), *expected)


def jaas(user: str) -> str:
    return f'org.apache.kafka.common.security.plain.PlainLoginModule required username="{user}" password="{user}-secret"'


def at_broker(line: str) -> str:
    return milena_text(*line.split(), "--bootstrap-server", BROKERS)


host, port = BROKERS.split(",")[0].split(":")
combined = Target(f"{host}:{int(port) + 1}")

with check("combined: features are described and changed"):
    combined.both("features", "describe", "Feature: metadata.version", "FinalizedVersionLevel: 4.4-IV2")
    has(combined.java("features", "downgrade --feature transaction.version=1"), "transaction.version was downgraded to 1")
    has(combined.ours("features", "upgrade --feature transaction.version=2"), "transaction.version was upgraded to 2")

with check("combined: the configuration of any broker, and the log levels of a controller"):
    # At least one of the two is not the active controller.
    combined.java("configs", "--alter --broker 2 --add-config log.retention.ms=7200000")
    for broker in (1, 3):
        combined.ours("configs", f"--alter --broker {broker} --add-config log.retention.ms=7200000")
    for broker in (1, 2, 3):
        wait_until("the broker has the value", lambda id=broker: "=7200000" in at_broker(f"configs --describe --broker {id}"))
    combined.both("configs", "--describe --broker 3", "log.retention.ms=7200000")
    combined.java("configs", "--alter --broker-logger 2 --add-config kafka.controller=DEBUG")
    has(combined.ours("configs", "--describe --broker-logger 2"), "kafka.controller=DEBUG")

with check("combined: the cluster and the quorum"):
    combined.both("brokers", "list-endpoints", "controller", str(int(port) + 1))
    has(combined.ours("quorum", "describe --status"), "LeaderId:")
    has(combined.ours("topics", "--list", status=1), "connect to a broker")
    has(combined.ours("brokers", "versions", status=1), "use --bootstrap-server")

with check("combined: reassignments are listed and cancelled"):
    at_broker("topics --create --topic moving --replica-assignment 1")
    plan = {"version": 1, "partitions": [{"topic": "moving", "partition": 0, "replicas": [2]}]}
    pathlib.Path("plan.json").write_text(json.dumps(plan))
    milena_text("produce", "--topic", "moving", "--bootstrap-server", BROKERS, stdin=("x" * 100_000 + "\n") * 80)
    for cancel in (combined.java, combined.ours):
        at_broker("reassign --execute --reassignment-json-file plan.json --throttle 1024")
        combined.both("reassign", "--list", "moving-0")
        has(cancel("reassign", "--cancel --preserve-throttles --reassignment-json-file plan.json"), "moving-0")
        wait_until("it is cancelled", lambda: "No partition reassignments" in at_broker("reassign --list"))

USERS = " ".join(f'user_{user}="{user}-secret"' for user in ("root", "alice"))
SECURED = {"listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
           "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN",
           "sasl.mechanism.inter.broker.protocol": "PLAIN", "inter.broker.listener.name": "PLAINTEXT", "super.users": "User:root",
           "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
           **{f"listener.name.{name}.plain.sasl.jaas.config": f"{jaas('root')} {USERS};" for name in ("controller", "plaintext")}}
nodes = form("dedicated", ["controller"] * 3 + ["broker"], SECURED)
root = Target(nodes[0].controller, "root")
alice = Target(nodes[0].controller, "alice")

with check("every node reports its version, and a silent one is listed without it"):
    version = milena_text("--version").removeprefix("milena ").strip()
    wait_for_value("the listed versions", lambda: at_broker("brokers").count(f" {version}\n"), 3)
    has(http(f"{host}:{port}", MONITORING, "/metrics")[1], f'milena_build_info{{version="{version.split()[0]}",commit="')
    wait_for_value("the console's versions", lambda: http(f"{host}:{port}", CONSOLE, "/brokers")[1].count(f"<td>{version}</td>"), 3)
    listing = ["brokers", "versions", "-b", nodes[3].bootstrap, "--command-config=root.properties", "--output=json"]
    for action, third in [(nodes[2].pause, "unknown"), (nodes[2].resume, version)]:
        action()
        wait_for_value("the versions", lambda: [it["VERSION"] for it in json.loads(milena(*listing).stdout)], [version, version, third, version])

# Everything below works without a broker.
nodes[3].stop()

with check("dedicated: features, configuration and the quorum"):
    root.both("features", "describe", "FinalizedVersionLevel: 4.4-IV2")
    root.java("configs", "--alter --broker 4 --add-config log.retention.ms=7200000")
    root.ours("configs", "--alter --broker-defaults --add-config log.retention.bytes=123456789")
    root.both("configs", "--describe --broker-defaults", "log.retention.bytes=123456789")
    root.both("quorum", "describe --status", "LeaderId:", "CurrentVoters:")

with check("dedicated: each controller takes settings under its own id, and an unknown node takes none"):
    for node in (1, 2, 3):
        root.java("configs", f"--alter --broker {node} --add-config log.retention.ms=360000{node}")
    root.both("configs", "--describe --broker 2", "log.retention.ms=3600002")
    has(root.ours("configs", "--alter --broker 9 --add-config log.retention.ms=1", status=1), "No node with id 9")

with check("dedicated: requests are authorized, and ACLs are managed"):
    has(alice.ours("features", "describe", status=1), "ClusterAuthorizationFailed")
    root.java("acls", "--add --allow-principal User:alice --operation Alter --cluster")
    root.both("acls", "--list", "principal=User:alice")
    wait_until("alice may connect", lambda: "metadata.version" in alice.ours("features", "describe", status=None))
    change = "--alter --broker-defaults --add-config log.retention.bytes=1"
    has(alice.java("configs", change, status=1), "ClusterAuthorizationException")
    has(alice.ours("configs", change, status=1), "ClusterAuthorizationFailed")
    has(root.ours("configs", "--describe --broker-defaults"), "log.retention.bytes=123456789")
    root.ours("acls", "--remove --allow-principal User:alice --operation Alter --cluster")
    wait_until("the ACL is gone", lambda: "alice" not in root.ours("acls", "--list"))

with check("dedicated: a broker is unregistered"):
    has(root.java("brokers", "unregister --id 4"), "Broker 4 is no longer registered")
    has(root.ours("brokers", "unregister --id 4", status=1), "not currently registered")

with check("dedicated: only a stopped controller without a vote is unregistered"):
    observer = Node("dedicated", 5, "controller")
    observer.configure({**SECURED, "controller.quorum.bootstrap.servers": nodes[0].controller})
    start(observer)
    observer_port = observer.controller.split(":")[1]
    wait_until("it is listed", lambda: observer_port in root.ours("brokers", "list-endpoints"))
    has(root.ours("brokers", "unregister-controller --id 5", status=1), "is running")
    has(root.ours("brokers", "unregister-controller --id 2", status=1), "is a voter")
    has(root.java("brokers", "unregister-controller --id 9", status=1), "Controller ID 9 is not currently registered")
    observer.stop()
    wait_until("it is unregistered", lambda: "no longer" in root.ours("brokers", "unregister-controller --id 5", status=None))
    true(observer_port not in root.ours("brokers", "list-endpoints"), "it is still listed")
    nodes[2].stop()
    wait_until("the voter is removed", lambda: "Removed" in root.ours("quorum", "remove-controller --controller-id 3", status=None))
    has(root.java("brokers", "unregister-controller --id 3"), "Controller 3 is no longer registered")
    equal(root.ours("brokers", "list-endpoints").count("controller"), 2, "controllers")

finish()
