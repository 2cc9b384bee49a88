"""The schema registry with the Python, JavaScript, Go and Java clients, on one node and on three: kills, a takeover, logins and a restore."""
import base64
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import shutil
import ssl
import subprocess
import sys
import threading
import time
from typing import Any

import generated
import harness
import readable
import serializers
import validation
from checks import check, equal, finish, true
from harness import milena, wait_until
from issuer import Issuer
from registry_node import Node, fixed

HERE = pathlib.Path(__file__).parent
MANUAL = (harness.ROOT / "docs/guides/schema-registry.md").read_text()


def clients(name: str, writer: Node, reader: Node) -> None:
    with check(f"{name}: Python's serializers, with the id in the payload or in a header"):
        serializers.round_trips(writer.bootstrap, writer.url, reader.url)
    with check(f"{name}: the commands and the console decode, search and encode those records"):
        readable.records(reader)
    with check(f"{name}: a topic accepts only the ids of its subjects"):
        validation.verdicts(writer)
    with check(f"{name}: Confluent's JavaScript client and KafkaJS's"):
        harness.run("node", HERE / "clients.js", writer.url, reader.url, seconds=180)
    with check(f"{name}: franz-go"):
        harness.run(os.environ["GO_SUITE"], writer.url, reader.url)
    with check(f"{name}: Java's client, and its Avro texts and verdicts on generated schemas"):
        harness.run("java", "-cp", os.environ["AVRO_JARS"], HERE / "AvroComparison.java", writer.url, seconds=400)


def generated_records(node: Node) -> None:
    echoes = {"JavaScript": ["node", HERE / "echo.js"], "Go": [os.environ["GO_SUITE"], "echo"],
              "Java": ["java", "-cp", os.environ["AVRO_JARS"], HERE / "Echo.java"]}
    for sample in generated.samples(node):
        with check(f"generated records of {sample.topic} pass between the commands and Python"):
            generated.python(node, sample)
        for language, command in echoes.items():
            # Confluent's JSON serializer for Java is not on Maven Central.
            if (language, sample.format) != ("Java", "json"):
                with check(f"generated records of {sample.topic} pass between the commands and {language}"):
                    generated.echo(node, sample, language, *command)


def kills(nodes: list[Node]) -> None:
    """Kill each node in turn, while one client per node registers schemas and reads them through the next."""
    acknowledged: dict[int, int] = {}
    progress = dict.fromkeys(nodes, 0)
    sizes = itertools.count(1000)
    stop = threading.Event()

    def work(writer: Node, reader: Node) -> None:
        while not stop.wait(0.02):
            size = next(sizes)
            with contextlib.suppress(OSError, http.client.HTTPException):
                response = writer.register(size, size)
                if response.get("error_code", 0) < 50000:
                    equal(acknowledged.setdefault(response["id"], size), size, "the schema of a new id")
                    progress[writer] += 1
                    found = reader.call(f"GET /schemas/ids/{response['id']}")
                    true(found.get("schema") == fixed(size) or found["error_code"] == 50004, str(found))

    def await_progress() -> None:
        before = {node: count for node, count in progress.items() if not node.has_exited()}
        wait_until("every running node registers schemas",
                   lambda: any(it.done() for it in workers) or all(progress[node] > count + 5 for node, count in before.items()))

    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        workers = [pool.submit(work, node, nodes[index - 1]) for index, node in enumerate(nodes)]
        try:
            await_progress()
            for node in nodes:
                node.kill()
                await_progress()
                node.start()
                await_progress()
        finally:
            stop.set()
    for worker in workers:
        worker.result()
    for node, (number, size) in itertools.product(nodes, acknowledged.items()):
        equal(node.call(f"GET /schemas/ids/{number}").get("schema"), fixed(size), f"schema {number}")


def disconnect(nodes: list[Node]) -> None:
    """Close the connection of a change that waits for a paused follower."""
    def describe() -> list[int]:
        words = nodes[0].milena("topics", "--describe", "--topic", "_schemas").stdout.split()
        return [int(it) for name in ("Leader:", "Isr:") for it in words[words.index(name) + 1].split(",")]

    wait_until("all replicas are in sync", lambda: len(describe()) == 4)
    leader = nodes[describe()[0] - 1]
    controller = nodes[int(leader.milena("quorum", "describe", "--status").stdout.partition("LeaderId:")[2].split()[0]) - 1]
    follower = next(it for it in nodes if it not in (leader, controller))
    follower.pause()
    try:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", leader.registry_port)) as connection:
            connection.request("POST", "/subjects/abandoned/versions", json.dumps({"schema": fixed(1)}))
            wait_until("it is appended", lambda: any(b"abandoned" in it.read_bytes() for it in leader.data_dir.glob("_schemas-0/*.log")))
        wait_until("it is logged", lambda: '"request":"POST /subjects/abandoned/versions"' in leader.output())
    finally:
        follower.resume()
    wait_until("it takes effect", lambda: leader.call("GET /subjects/abandoned/versions") == [1])


def takeover(node: Node) -> None:
    def write_as_other_registry(number: int, status: int = 0) -> None:
        key = {"subject": "old", "version": number, "magic": 0, "keytype": "SCHEMA"}
        record = {"key": key, "value": {**key, "id": 40 + number, "schema": fixed(number)}}
        milena("produce", "_schemas", "-b", node.bootstrap, "--input", "json", stdin=json.dumps(record), status=status)

    equal((node.call("GET /subjects"), milena("topics", "list", "-b", node.bootstrap).stdout.strip()), ([], ""), "subjects and topics")
    for number in (1, 2):
        write_as_other_registry(number)
        equal(node.call("GET /subjects/old/versions/latest")["id"], 40 + number)
    command = node.register("new", 3)["message"].partition("run: ")[2]
    true(command.split()[-1] in MANUAL, f"the manual lacks {command}")
    milena(*command.split()[1:], "-b", node.bootstrap)
    equal(node.register("new", 3)["id"], 43)
    write_as_other_registry(3, status=1)
    true("registry owns" in milena("topics", "--delete", "--topic", "_schemas", "-b", node.bootstrap, status=1).text, "no reason is given")
    for change in ["--add-config=cleanup.policy=[compact,delete]", "--delete-config=cleanup.policy"]:
        true("retention would delete" in node.milena("configs", "--topic", "_schemas", change, status=1).text, change)


def copy(source: Node, target: Node) -> None:
    for _ in range(2):
        target.milena("schemas", "copy", "--from", source.url, seconds=300)
    everything = "GET /schemas?deleted=true&subjectPrefix=:*:"
    equal(target.call(everything), source.call(everything))
    equal(target.register("own", 1)["id"], source.register("other", 2)["id"], "the next id")
    true("Nothing was copied" in target.milena("schemas", "copy", "--from", source.url, status=1, seconds=300).text, "no conflict is reported")


def last_upload(directory: str) -> float:
    """The time of the newest file in the store's directories of this name, or 0."""
    return max((status.st_mtime for status in harness.list_files("tier", f"**/{directory}/*").values()), default=0)


def restore() -> None:
    settings = ["remote.log.storage.system.enable=true", f"milena.tier.directory={pathlib.Path.cwd() / 'tier'}",
                "milena.tier.snapshot.interval.ms=1000", "milena.tier.backup.interval.ms=1000"]
    restored = Node("restored", settings)
    command = ["storage", "restore", *restored.command()[2:]]
    with Node("lost", [*settings, f"milena.registry.id.min={10**9}"]) as lost:
        lost.register("kept", 1)
        wait_until("the store has the schema",
                   lambda: harness.list_files("tier", "**/snapshots/*/0/parts/*") and "_schemas" in milena(*command, status=None).text)
        wait_until("the snapshot is complete", lambda: 0 < last_upload("parts") <= last_upload("indexes"))
        last = lost.register("recent", 2)["id"]
    shutil.copytree("tier", "saved-tier")
    milena(*command, "--execute")
    with restored:
        equal(restored.call(f"GET /schemas/ids/{10**9}")["schema"], fixed(1))
        first = restored.register("new", 3)["id"]
        true(first > last + 1000, "an id that the lost cluster may have issued was used again")
    shutil.rmtree("tier")
    shutil.move("saved-tier", "tier")
    shutil.rmtree(restored.data_dir)
    time.sleep(1)  # The first id of a restore grows by one per second.
    milena(*command, "--execute")
    restored.log.unlink()
    with restored:
        true(restored.register("new", 4)["id"] > first, "a second restore of the snapshot issued the same id")


def logins() -> None:
    def basic(pair: str) -> dict[str, Any]:
        return {"tls": tls, "Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}

    harness.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "both.pem", "-out", "certificate.pem", "-subj", "/CN=carol",
                "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE")
    both, certificate, keys = (pathlib.Path(name).absolute() for name in ("both.pem", "certificate.pem", "keys.json"))
    both.write_text(both.read_text() + certificate.read_text())
    tls, certified = (ssl.create_default_context(cafile=certificate) for _ in range(2))
    certified.load_cert_chain(both)
    Issuer.new_key("key")
    keys.write_text(json.dumps({"keys": list(Issuer.keys.values())}))
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    pathlib.Path("admin.properties").write_text(
        f'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={module} username="root" password="r";')
    with Node("logins", [
            "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "inter.broker.listener.name=PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", f'listener.name.plaintext.plain.sasl.jaas.config={module} user_root="r" user_bob="b";',
            f"sasl.oauthbearer.jwks.endpoint.url=file://{keys}", "sasl.oauthbearer.expected.issuer=https://issuer",
            "sasl.oauthbearer.expected.audience=kafka", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:root;User:CN=carol", "milena.registry.https=on", "listener.name.registry.ssl.client.auth=requested",
            f"ssl.keystore.location={both}", "ssl.keystore.type=PEM", f"ssl.truststore.location={certificate}", "ssl.truststore.type=PEM"]) as node:
        milena("acls", "--add", "--allow-principal", "User:bob", "--operation", "Write", "--topic", "orders", "-b", node.bootstrap,
               "--command-config", "admin.properties")
        equal(node.register("secret-value", 1, tls=certified)["id"], 1)
        for options in [{"tls": tls}, basic("bob:wrong"), {"tls": tls, "Authorization": f"Bearer {Issuer.token('key', aud='other')[0]}"}]:
            equal(node.call("GET /subjects", **options)["error_code"], 401)
        invalid = {"tls": tls, "Authorization": "Bearer expired"}
        equal({node.call("GET /subjects", **invalid)["error_code"] for _ in range(80)}, {401, 429}, "the statuses of an invalid token")
        for bob in [basic("bob:b"), {"tls": tls, "Authorization": f"Bearer {Issuer.token('key', 'bob')[0]}"}]:
            equal(node.register("orders-value", 2, **bob)["id"], 2)
            equal(node.call("GET /subjects", **bob), ["orders-value"])
            for line in ["GET /schemas/ids/1", "POST /subjects/secret-value/versions", "DELETE /subjects/orders-value", "PUT /config"]:
                equal(node.call(line, **bob)["error_code"], 40301, line)
        pathlib.Path("bob.properties").write_text(pathlib.Path("admin.properties").read_text().replace('"root"', '"bob"').replace('"r"', '"b"'))
        pathlib.Path("url.properties").write_text(f"basic.auth.user.info=bob:b\nssl.truststore.type=PEM\nssl.truststore.location={certificate}")
        for login in [["--command-config=bob.properties"], ["--registry", node.url.replace("http", "https"), "--registry-config=url.properties"]]:
            equal(node.milena("schemas", "list", *login).stdout, "orders-value\n")
            true("permission Describe" in node.milena("schemas", "show", "--id", 1, *login, status=1).text, "no permission is named")


def manual() -> None:
    with subprocess.Popen([harness.milena_binary(), "--ephemeral", "--nodes", "3", "--registry"], stdout=subprocess.PIPE) as process:
        try:
            ready = json.loads(process.stdout.readline())
            program = MANUAL.partition("```python\n")[2].partition("```")[0].replace("http://localhost:8081", ready["registry_url"])
            equal(harness.run(sys.executable, "-c", program.replace("localhost:9092", ready["bootstrap_servers"])).stdout, "{'to': 'Milena'}\n")
            equal([harness.read_url(f"{node['registry_url']}/subjects") for node in ready["nodes"]], ['["postcards-value"]'] * 3)
        finally:
            process.kill()


with Node("one") as one:
    clients("one node", one, one)
    with check("milena schemas checks, registers, compares and deletes, and the console shows the result"):
        readable.subjects(one)
    with check("Avro's logical types and unions have the bytes of Python's serializer"):
        readable.avro_types(one)
    generated_records(one)
    with check("the console sends a decoded record again, and checks and registers a version with references"):
        readable.editing(one)
    with check("a search finds JSON that violates its schema, and numeric keys have no schema"):
        readable.undecoded(one)
    with check("a decoding group member that is interrupted skips no record"):
        readable.interruption(one)
    with check("a copy keeps ids, versions and GUIDs"), Node("copy") as duplicate:
        copy(one, duplicate)
    with check("one node: acknowledged schemas survive kill -9"):
        kills([one])
    with check("an oversized request and one from a web page get errors in Confluent's form"):
        equal(one.call("POST /subjects/a/versions", **{"Content-Length": "3000000"})["error_code"], 42209)
        equal(one.register("a", 1, Origin="http://localhost")["error_code"], 40301)
        equal(one.call("GET /schemas/ids/1", Host="other.example").get("error_code"), 40301)
        true("schema" in one.call("GET /schemas/ids/1", Host="host.docker.internal:8081"), "a container was refused")
with check("the console decodes with many large schemas in 128 MiB"), Node("small", [f"milena.memory.bytes={128 << 20}"]) as small:
    readable.large_schemas(small)
cluster = harness.Cluster("three", new_node=Node)
cluster.start()
for member in cluster.nodes:
    member.await_registry()
cluster.wait_until_formed()
clients("three nodes", *cluster.nodes[:2])
with check("three nodes: no id is reused and no schema is denied while each node is killed"):
    kills(cluster.nodes)
with check("three nodes: a change is logged although its client has disconnected"):
    disconnect(cluster.nodes)
with check("three nodes: an outage is reported, and delays validated records without losing or reordering them"):
    validation.outage(cluster.nodes)
cluster.kill()
with check("another registry's topic is only read until it is handed over"), Node("takeover") as successor:
    takeover(successor)
with check("a restored cluster has the schemas, and skips the ids that may be lost"):
    restore()
with check("TLS, passwords, tokens, certificates and ACLs"):
    logins()
with check("the manual's example runs against an ephemeral cluster"):
    manual()
finish()
