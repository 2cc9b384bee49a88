"""Groups, required claims, guard rails and the audit log on three nodes, through librdkafka, the commands, the console and the registry."""
import contextlib
import http.client
import http.server
import json
import pathlib
import threading
import urllib.parse
from collections.abc import Sequence
from typing import Any

import harness
from checks import check, equal, finish, has, true
from confluent_kafka import Consumer, KafkaError, Producer
from harness import wait_for_value, wait_until
from harness.brokers import write_properties
from issuer import Issuer

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SECRET = "hush-hush"
DENIED = KafkaError.TOPIC_AUTHORIZATION_FAILED
issuer = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Issuer)
threading.Thread(target=issuer.serve_forever, daemon=True).start()
Issuer.new_key("key")
SETTINGS = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,V6:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name=PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER", "listener.name.plaintext.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER",
    "sasl.mechanism.inter.broker.protocol=PLAIN", "delegation.token.secret.key=key",
    f'listener.name.plaintext.plain.sasl.jaas.config={PLAIN} username="admin" password="{SECRET}" user_admin="{SECRET}";',
    f"sasl.oauthbearer.jwks.endpoint.url=http://127.0.0.1:{issuer.server_port}/keys", "sasl.oauthbearer.expected.issuer=https://issuer",
    "sasl.oauthbearer.expected.audience=kafka", "sasl.oauthbearer.sub.claim.name=email", "milena.oauth.groups.claim=realm_access.roles",
    "milena.oauth.required.claims=email=*@example.com", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin;User:ANONYMOUS", "offsets.topic.num.partitions=1", "milena.audit.events=change,login,denial,read,write",
    "milena.registry.enable=true", "group.initial.rebalance.delay.ms=0"]


class Node(harness.Milena):
    def __init__(self, directory: pathlib.Path, overrides: Sequence[str]) -> None:
        self.console, self.registry, self.v6 = (harness.free_port() for _ in range(3))
        self.audit = pathlib.Path(f"{directory.name}.audit").absolute()
        super().__init__(directory, [*overrides, f"milena.audit.file={self.audit}", f"milena.console.listener=127.0.0.1:{self.console}",
                                     f"milena.registry.listener=127.0.0.1:{self.registry}"])


def token(*roles: str, **claims: Any) -> tuple[str, int]:
    return Issuer.token("key", seconds=600, **{"email": "erin@example.com", "realm_access": {"roles": roles}, **claims})


def bearer(*roles: str, **claims: Any) -> dict[str, Any]:
    return {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: token(*roles, **claims)}


def scram(user: str, password: str = SECRET) -> dict[str, Any]:
    return {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": password}


def send(login: dict[str, Any], topic: str = "orders") -> Any:
    """Produce one record on new connections, and return the error code, or None."""
    errors: list[Any] = []
    producer = Producer({**CLIENT, "error_cb": errors.append, **login})
    producer.produce(topic, b"v", on_delivery=lambda error, _: errors.append(error))
    wait_until("the record has an outcome", lambda: producer.poll(0.05) and errors)
    return errors[0] and errors[0].code()


def milena(line: str, *words: object, status: int | None = 0, login: str = "admin") -> str:
    return harness.milena(*line.split(), *words, "-b", cluster.addresses, "--command-config", f"{login}.properties", status=status).text


def change(line: str, *words: object) -> None:
    milena(line, *words)
    cluster.wait_for_metadata()


def call(port: int, line: str, body: str | None = None, **headers: str) -> http.client.HTTPResponse:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, 60)) as connection:
        connection.request(*line.split(), body, {"Sec-Fetch-Site": "same-origin", **headers})
        return connection.getresponse()


def events(**fields: object) -> list[dict[str, Any]]:
    lines = (json.loads(it) for node in cluster.nodes for it in node.audit.read_text().splitlines(True) if it.endswith("\n"))
    return [it for it in lines if fields.items() <= it.items()]


def await_event(**fields: object) -> None:
    wait_until(f"the audit log has {fields}", lambda: events(**fields))


cluster = harness.Cluster("cluster", SETTINGS, Node)
for node in cluster.nodes:
    node.overrides += [f"listeners=PLAINTEXT://{node.bootstrap},V6://[::1]:{node.v6},CONTROLLER://{node.controller}"]
cluster.start()
CLIENT = {"bootstrap.servers": cluster.addresses, "security.protocol": "SASL_PLAINTEXT", "log_level": 0, "client.id": "shop"}
for user, mechanism, module in [("admin", "PLAIN", PLAIN), ("bob", "SCRAM-SHA-256", PLAIN.replace("plain.Plain", "scram.Scram"))]:
    write_properties(pathlib.Path(f"{user}.properties"), {
        "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism, "sasl.jaas.config": f'{module} username="{user}" password="{SECRET}";'})
wait_until("all brokers are unfenced", lambda: milena("brokers list-endpoints", status=None).count("unfenced") == 3)
change("topics create orders --partitions 3")
change("configs --alter --user bob --add-config", f"SCRAM-SHA-256=[password={SECRET}]")
change("acls --add --allow-principal Group:ops --operation All --topic * --group *")
change("acls --add --deny-principal Group:guests --operation Write --operation Delete --topic orders")

with check("a token's groups allow, and any deny wins"):
    many = [f"team-{it}" for it in range(200)]
    equal([send(bearer(*it)) for it in ([], ["ops"], ["ops", *many], ["ops", "guests", *many], ["/sales/ops"])], [DENIED, None, None, DENIED, DENIED])

with check("an unverified address, another domain and incomplete groups do not sign in"):
    for claims in [{"email_verified": False}, {"email": "erin@example.com.evil.org"}, {"realm_access": {"roles": list(map(str, range(257)))}}]:
        equal(send(bearer("ops", **claims)), KafkaError._AUTHENTICATION, str(claims)[:40])
        secret = token("ops", **claims)[0]
        equal(call(cluster.nodes[0].registry, "GET /subjects", Authorization=f"Bearer {secret}").status, 401)
        equal(call(cluster.nodes[0].console, "POST /login", f"user=x&password={secret}").status, 403)

with check("the listed members of a group change without a restart, and `why access` names the rule"):
    ask = "why access --operation Write --topic orders"
    equal(send(scram("bob")), DENIED)
    has(milena(ask, login="bob"), "denied: Write on Topic:orders for User:bob at 127.0.0.1", "no ACL allows it")
    change("configs --alter --broker-defaults --add-config milena.acl.group.ops=User:alice;User:bob")
    has(milena("configs --describe --broker-defaults"), "User:alice;User:bob")
    equal(send(scram("bob")), None)
    has(milena(ask, "--principal", "User:bob"), "allowed", "groups: ops", "rule: Allow Group:ops to All Topic:* from *")
    has(milena(ask, "--principal", "User:bob", "--member-of", "guests"), "denied", "rule: Deny Group:guests to Write Topic:orders from *")
    has(milena(ask, "--principal", "User:admin", login="bob", status=1), "Describe")
    change("configs --alter --broker-defaults --add-config milena.acl.group.guests=User:bob")
    equal(send(scram("bob")), DENIED)

with check("IPv6 ranges allow and deny"):
    v6 = {"bootstrap.servers": f"[::1]:{cluster.nodes[0].v6}", **bearer("near")}
    change("acls --add --allow-principal Group:near --allow-host ::/64 --operation Write --topic orders")
    equal([send(v6), send(bearer("near"))], [None, DENIED])
    change("acls --add --deny-principal Group:near --deny-host ::1/128 --operation Write --topic orders")
    equal(send(v6), DENIED)

with check("the console and the registry apply the groups, on every node"):
    for number, node in enumerate(cluster.nodes):
        for roles, statuses in [(["ops"], [200, 303]), (["ops", "guests"], [403, 403])]:
            secret = token(*roles)[0]
            schema = json.dumps({"schema": json.dumps({"type": "fixed", "name": "a", "size": 1, "doc": f"{number} {roles}"})})
            registered = call(node.registry, "POST /subjects/orders-value/versions", schema, Authorization=f"Bearer {secret}")
            cookie = call(node.console, "POST /login", f"user=x&password={secret}").getheader("Set-Cookie", "").partition(";")[0]
            form = urllib.parse.urlencode({"topic": "orders", "partition": 0, "value": SECRET})
            equal([registered.status, call(node.console, "POST /topic/produce", form, Cookie=cookie).status], statuses, f"{roles} on {number}")

with check("the topic policy refuses creations and changes with its rule, also automatic ones"):
    change("configs --alter --broker-defaults --add-config",
           "milena.topic.policy.name.pattern=shop-.*,milena.topic.policy.partitions.max=4,milena.topic.policy.retention.ms.max=604800000")
    has(milena("topics create other", status=1), "milena.topic.policy.name.pattern=shop-.*")
    has(milena("topics --alter --topic orders --partitions 5", status=1), "milena.topic.policy.partitions.max=4")
    has(milena("configs --alter --topic orders --add-config retention.ms=-1", status=1), "retention.ms would be unlimited")
    producer = Producer({**CLIENT, **bearer("ops")})
    producer.poll(0)
    equal(producer.list_topics("other", 30).topics["other"].error.code(), KafkaError.POLICY_VIOLATION)
    del producer
    equal(send(bearer("ops"), "shop-new"), None)

with check("a protected topic keeps its records until the key is removed"):
    pathlib.Path("offsets.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": "shop-new", "partition": 0, "offset": 1}]}))
    change("configs --alter --topic shop-new --add-config milena.deletion.protection=true")
    has(milena("topics --delete --topic shop-new", status=1), "milena.deletion.protection")
    has(milena("delete-records --offset-json-file offsets.json", status=1), "milena.deletion.protection")
    consumer = Consumer({**CLIENT, **bearer("ops"), "group.id": "readers", "auto.offset.reset": "earliest"})
    consumer.subscribe(["shop-new"])
    wait_for_value("the record", lambda: (it := consumer.poll(0.1)) and it.value(), b"v")
    consumer.close()
    change("groups --reset-offsets --group readers --topic shop-new --to-earliest --execute")
    change("configs --alter --topic shop-new --delete-config milena.deletion.protection")
    change("delete-records --offset-json-file offsets.json")
    change("topics --delete --topic shop-new")

with check("the audit log says who changed what, from where and with which outcome"):
    admin = {"type": "change", "principal": "User:admin", "address": "127.0.0.1", "listener": "PLAINTEXT", "outcome": "success"}
    erin = {"principal": "User:erin@example.com", "address": "127.0.0.1"}
    change("acls --remove --allow-principal Group:near --allow-host ::/64 --operation Write --topic orders")
    milena("configs --alter --broker-defaults --add-config", f"plugin.password={SECRET}")
    has(milena("delegation-tokens --create", login="bob"), "User:bob")
    equal([send(scram("bob", "wrong")), send(scram(SECRET))], [KafkaError._AUTHENTICATION] * 2)
    for event in [
            {**admin, "request": "CreateTopics", "resource": "Topic:orders", "details": {"partitions": 3, "replicationFactor": 3}},
            {**admin, "request": "DeleteTopics", "resource": "Topic:shop-new"},
            {**admin, "request": "DeleteTopics", "resource": "Topic:shop-new", "outcome": "failure"},
            {**admin, "request": "DeleteRecords", "details": {"before": {"0": 1}}},
            {**admin, "request": "OffsetCommit", "resource": "Group:readers", "details": {"topic": "shop-new", "offsets": {"0": 0}}},
            {**admin, "request": "AlterUserScramCredentials", "resource": "User:bob"},
            {**admin, "request": "IncrementalAlterConfigs", "details": {"configs": {"plugin.password": "[hidden]"}}},
            {**admin, "request": "DeleteAcls", "resource": "Topic:orders",
             "details": {"pattern": "literal", "permission": "Allow", "principal": "Group:near", "operation": "Write", "host": "::/64"}},
            {"principal": "User:bob", "request": "CreateDelegationToken", "outcome": "success"},
            {**erin, "request": "Metadata", "resource": "Topic:shop-new", "clientId": "shop", "outcome": "success"},
            {**erin, "type": "denial", "operation": "Write", "resource": "Topic:orders", "request": "Produce"},
            {**erin, "type": "denial", "listener": "registry"},
            {**erin, "type": "write", "resource": "Topic:orders", "via": "User:admin"},
            {**erin, "type": "read", "resource": "Topic:shop-new"},
            {**erin, "listener": "registry", "request": "POST /subjects/orders-value/versions", "outcome": "success"},
            {**erin, "listener": "console", "request": "/topic/produce", "outcome": "denied"},
            {"type": "login", "principal": "User:bob", "outcome": "failure", "details": {"mechanism": "SCRAM-SHA-256"}}]:
        await_event(**event)

with check("the log has no secret and no gap, and a stopping node writes the counts of repetitions"):
    cluster.stop()
    true(any(it.get("count", 0) > 1 for it in events(type="login", principal="User:admin")), "no logins were summarized")
    for number, node in enumerate(cluster.nodes, 1):
        text = node.audit.read_text()
        true(SECRET not in text and "eyJ" not in text, "the log contains a secret")
        equal([it["sequence"] for it in events(node=number)], list(range(1, text.count("\n") + 1)))
finish()
