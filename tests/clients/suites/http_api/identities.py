"""Logins, ACLs, groups, quotas and the audit log on three nodes, with HTTPS."""

import json
import pathlib
import ssl
from typing import Any

from api import Node, Reply, b64

import harness
from checks import check, equal, true
from harness import wait_until
from harness.brokers import write_properties

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SECRET = "hush-hush"
SETTINGS = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "inter.broker.listener.name=PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    f'listener.name.plaintext.plain.sasl.jaas.config={PLAIN} username="admin" password="{SECRET}" user_admin="{SECRET}";',
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin;User:ANONYMOUS",
    "milena.audit.events=change,login,denial,read,write",
    "milena.audit.file=audit.log",
    "milena.http.api.https=on",
]


def run() -> None:
    harness.run(
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-subj",
        "/CN=api",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
        "-keyout",
        "api.key",
        "-out",
        "api.crt",
    )
    keystore = pathlib.Path("api.pem").absolute()
    keystore.write_text(pathlib.Path("api.key").read_text() + pathlib.Path("api.crt").read_text())
    tls = ["listener.name.http.ssl.keystore.type=PEM", f"listener.name.http.ssl.keystore.location={keystore}"]
    cluster = harness.Cluster("identities", [*SETTINGS, *tls], Node)
    harness.start(*cluster.nodes)
    node: Any = cluster.nodes[0]
    node.tls = ssl.create_default_context(cafile="api.crt")
    write_properties(
        pathlib.Path("admin.properties"),
        {
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f'{PLAIN} username="admin" password="{SECRET}";',
        },
    )

    def change(line: str, status: int | None = 0) -> str:
        text = harness.milena(*line.split(), "-b", cluster.addresses, "--command-config", "admin.properties", status=status).text
        cluster.wait_for_metadata()
        return text

    def call(user: str, line: str, body: Any = None, password: str = SECRET, source: str = "127.0.0.1") -> Reply:
        return node.call(line, body, source, Authorization=f"Basic {b64(f'{user}:{password}'.encode())}")

    def await_event(broker: harness.Broker, **fields: object) -> None:
        def events() -> list[dict[str, object]]:
            return [json.loads(line) for line in (broker.directory / "audit.log").read_text().splitlines(True) if line.endswith("\n")]

        wait_until(
            lambda: f"{fields} is in {events()[-4:]}", lambda: any(fields.items() <= event.items() for event in events()), seconds=20
        )

    wait_until("all brokers are unfenced", lambda: change("brokers list-endpoints", None).count("unfenced") == 3)
    # The caller's node does not lead them.
    change("topics --create --topic orders --replica-assignment 2:3")
    change("topics --create --topic secrets --replica-assignment 3:2")
    for user in ("ann", "bob"):
        change(f"configs --alter --user {user} --add-config SCRAM-SHA-256=[password={SECRET}]")
    change("acls --add --allow-principal User:ann --operation Write --topic orders --topic unborn")
    change("acls --add --deny-principal User:ann --deny-host 127.0.0.2 --operation Write --topic orders")
    change("acls --add --allow-principal Group:readers --operation Read --topic orders --group billing")

    with check("a request needs a current password, and the caller's own permissions"):
        reply = node.call("POST /topics/orders/raw", b"x")
        reply.fails(40101)
        equal(reply.headers["WWW-Authenticate"], 'Basic realm="Milena"')
        call("ann", "POST /topics/orders/raw", b"x", "wrong").fails(40101)
        call("ann", "POST /topics/orders/raw", b"x").ok()
        call("bob", "POST /topics/orders/raw", b"x").fails(40301, "User:bob lacks the permission Write")
        call("ann", "POST /topics/orders/raw", b"x", source="127.0.0.2").fails(40301)
        call("ann", "GET /topics/orders/partitions/0/records").fails(40301, "Read")
        call("ann", "POST /topics/unborn/raw", b"x").fails(40301, "was not created")
        equal(call("ann", "GET /topics").ok(), ["orders"])
        equal(call("ann", "GET /topics/orders").ok()["configs"], None)
        equal([call("ann", f"GET /topics/{topic}").status for topic in ("secrets", "absent")], [403, 403])

    with check("a group's ACLs apply to its members, for records and for offsets"):
        change("configs --alter --broker-defaults --add-config milena.acl.group.readers=User:bob")
        equal(len(call("bob", "GET /topics/orders/partitions/0/records?group=billing").ok()), 1)
        offsets = {"offsets": [{"topic": "orders", "partition": 0, "offset": 1}]}
        call("bob", "POST /groups/billing/offsets", offsets).ok()
        call("bob", "POST /groups/other/offsets", offsets).fails(40301)
        call("ann", "GET /groups/billing/offsets").fails(40301)

    with check("the audit logs of both nodes name the caller"):
        call("ann", "POST /topics/orders/raw", b"x", source="127.0.0.3").ok()
        await_event(node, type="login", principal="User:ann", address="127.0.0.3", listener="http")
        await_event(node, type="denial", principal="User:bob", resource="Topic:orders", listener="http")
        await_event(cluster.nodes[1], type="write", principal="User:ann", address="127.0.0.3", clientId="milena-http")
        await_event(cluster.nodes[1], type="read", principal="User:bob", resource="Topic:orders")

    with check("the caller's quotas give it the status 429, and no other caller"):
        change("configs --alter --user ann --add-config producer_byte_rate=1000")
        call("ann", "POST /topics/orders/raw", bytes(200_000)).ok()
        reply = call("ann", "POST /topics/orders/raw", b"x")
        reply.fails(42901, "quota")
        true(int(reply.headers["Retry-After"]) > 1, "it says how long to wait")
        call("admin", "POST /topics/orders/raw", bytes(200_000)).ok()
        change("configs --alter --user bob --add-config consumer_byte_rate=1000")
        wait_until("bob is throttled", lambda: call("bob", "GET /topics/orders/partitions/0/records?offset=2").status == 429, seconds=20)

    with check("a deleted user loses its access at once"):
        change("configs --alter --user bob --delete-config SCRAM-SHA-256")
        call("bob", "GET /topics").fails(40101)
    cluster.stop()
