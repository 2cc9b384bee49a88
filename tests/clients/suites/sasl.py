"""SASL authentication: clients and Kafka's tools, delegation tokens, and authentication between nodes.

The suite starts its own servers, because the runner's has no SASL listener. Users are created through the PLAINTEXT
listener.
"""
import http.server
import pathlib
import shutil
import subprocess
import sys
import threading
import time

import confluent_kafka
from confluent_kafka.admin import AdminClient

import harness
from checks import SERVER, Skip, check, equal, finish, has, true
from issuer import Issuer
from kafka_tools import TOOLS, tool

HERE = pathlib.Path.cwd()
SECURITY = "org.apache.kafka.common.security."
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
ODD = "o=d,d"


def module(mechanism, options):
    name = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    return f"{SECURITY}{name} required {options};"


def start(name, more=()):
    """Start a server with PLAINTEXT and SASL_PLAINTEXT listeners. Return it with the SASL listener's address."""
    server = (harness.Kafka if SERVER == "kafka" else harness.Milena)(HERE / name)
    sasl = f"127.0.0.1:{harness.free_port()}"
    listeners = f"PLAINTEXT://{server.bootstrap},SASL_PLAINTEXT://{sasl}"
    if SERVER == "kafka":
        listeners += f",CONTROLLER://127.0.0.1:{server.port + 1}"
    server.overrides = [
        f"listeners={listeners}", f"advertised.listeners={listeners}", "sasl.enabled.mechanisms=" + ",".join(MECHANISMS),
        *(f"listener.name.sasl_plaintext.{mechanism.lower()}.sasl.jaas.config="
          + module(mechanism, 'user_alice="secret"' if mechanism == "PLAIN" else "") for mechanism in MECHANISMS),
        "group.initial.rebalance.delay.ms=0", *more]
    server.start()
    return server, sasl


def properties(mechanism, user, password, options=""):
    """Write a properties file for Kafka's tools."""
    path = HERE / f"{time.monotonic_ns()}.properties"
    login = module(mechanism, f'username="{user}" password="{password}" {options}')
    path.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config={login}\n")
    return str(path)


def settings(address, mechanism, user, password):
    return {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism,
            "sasl.username": user, "sasl.password": password}


def exchange(login, topic, count=10):
    """Writes records and reads them back, with librdkafka."""
    failed = []
    producer = confluent_kafka.Producer({**login, "acks": "all"})
    for number in range(count):
        producer.produce(topic, str(number), on_delivery=lambda error, _: error and failed.append(str(error)))
    equal(producer.flush(20), 0, "records left")
    equal(failed, [], "failed records")
    consumer = confluent_kafka.Consumer({**login, "group.id": f"{topic}-{time.monotonic_ns()}", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    read, deadline = [], time.monotonic() + 20
    while len(read) < count and time.monotonic() < deadline:
        message = consumer.poll(0.5)
        if message is not None and message.error() is None:
            read.append(message.value().decode())
    consumer.close()
    equal(sorted(read, key=int), [str(number) for number in range(count)])


def refusal(login):
    """Return the error that a client receives when authentication fails."""
    errors = []
    client = AdminClient({**login, "error_cb": lambda error: errors.append(error.str()), "socket.timeout.ms": 3000})
    try:
        client.list_topics(timeout=3)
    except confluent_kafka.KafkaException:
        pass
    client.poll(0.1)
    told = [error for error in errors if "uthentication" in error]
    true(told, f"no failed authentication among {errors}")
    return told[0].split("after ")[0].split("]: ")[-1].rsplit("/", 1)[-1]


def configs(bootstrap, *arguments, status=0):
    return tool(TOOLS + "ConfigCommand", "--entity-type", "users", *arguments, bootstrap=bootstrap, status=status)


server, sasl = start("one", ["delegation.token.secret.key=for-tokens", "delegation.token.expiry.check.interval.ms=1000"])

with check("kafka-configs creates, describes and deletes users"):
    for user in ("alice", ODD, "bob"):
        for mechanism in MECHANISMS[1:]:
            text = configs(server.bootstrap, "--entity-name", user, "--alter", "--add-config", f"{mechanism}=[iterations=8192,password=secret]")
            has(text, "Completed updating config")
    has(configs(server.bootstrap, "--entity-name", ODD, "--describe"), "SCRAM-SHA-256=iterations=8192", "SCRAM-SHA-512=iterations=8192")
    configs(server.bootstrap, "--entity-name", "bob", "--alter", "--delete-config", "SCRAM-SHA-512")
    true("SCRAM-SHA-512" not in configs(server.bootstrap, "--entity-name", "bob", "--describe"), "bob still has it")

for mechanism in MECHANISMS:
    login = settings(sasl, mechanism, "alice", "secret")
    with check(f"librdkafka writes and reads with {mechanism}"):
        exchange(login, f"by-{mechanism}")
    with check(f"Kafka's Java client writes and reads with {mechanism}"):
        file = properties(mechanism, "alice", "secret")
        tool(TOOLS + "ConsoleProducer", "--topic", f"java-{mechanism}", "--command-config", file, stdin="a\nb\n", bootstrap=sasl)
        read = tool(TOOLS + "consumer.ConsoleConsumer", "--topic", f"java-{mechanism}", "--from-beginning", "--max-messages", "2",
                    "--timeout-ms", "20000", "--command-config", file, bootstrap=sasl)
        has(read, "a\nb\n")
    with check(f"a wrong password and an unknown user get the same error with {mechanism}"):
        wrong = refusal(settings(sasl, mechanism, "alice", "wrong"))
        equal(refusal(settings(sasl, mechanism, "nobody", "secret")).replace("nobody", "alice"), wrong)

with check("a name with a comma and an equals sign"):
    exchange(settings(sasl, "SCRAM-SHA-256", ODD, "secret"), "odd")

KAFKA_PYTHON = """
import kafka, sys
for mechanism in sys.argv[2:]:
    admin = kafka.KafkaAdminClient(bootstrap_servers=sys.argv[1], security_protocol="SASL_PLAINTEXT", sasl_mechanism=mechanism,
                                   sasl_plain_username="alice", sasl_plain_password="secret")
    print(admin.list_topics())
    admin.close()
"""

with check("kcat logs in"):
    if not shutil.which("kcat"):
        raise Skip("needs kcat")
    for mechanism in MECHANISMS:
        login = ["security.protocol=SASL_PLAINTEXT", f"sasl.mechanism={mechanism}", "sasl.username=alice", "sasl.password=secret"]
        done = subprocess.run(["kcat", "-b", sasl, "-L", *(word for one in login for word in ("-X", one))], capture_output=True,
                              text=True, timeout=30)
        has(done.stdout + done.stderr, 'topic "odd"')

with check("kafka-python logs in"):
    # Use a subprocess, because in this process `kafka` is the module that starts Apache Kafka.
    done = subprocess.run([sys.executable, "-c", KAFKA_PYTHON, sasl, *MECHANISMS], capture_output=True, text=True, timeout=60)
    equal(done.stdout.count("'odd'"), len(MECHANISMS), done.stderr[-300:])

with check("kafka-delegation-tokens creates a token that authenticates its owner until it expires"):
    file = properties("SCRAM-SHA-256", "alice", "secret")

    def tokens(*arguments, status=0):
        return tool(TOOLS + "DelegationTokenCommand", *arguments, "--command-config", file, bootstrap=sasl, status=status)

    made = tokens("--create", "--max-life-time-period", "-1", "--renewer-principal", "User:bob")
    row = next(line.split() for line in made.splitlines() if "User:alice" in line)
    token, hmac = row[0], row[1]
    has(tokens("--describe"), token, "User:bob")
    tokens("--renew", "--renew-time-period", "60000", "--hmac", hmac)
    by_token = properties("SCRAM-SHA-512", token, hmac, 'tokenauth="true"')
    has(tool(TOOLS + "TopicCommand", "--list", "--command-config", by_token, bootstrap=sasl), "odd")
    tokens("--expire", "--expiry-time-period", "-1", "--hmac", hmac)
    true(token not in tokens("--describe"), "the token is still listed")

server.stop()

with check("clients re-authenticate before their session expires, and lose no records"):
    server, sasl = start("again", ["connections.max.reauth.ms=2000"])
    configs(server.bootstrap, "--entity-name", "alice", "--alter", "--add-config", "SCRAM-SHA-256=[password=secret]")
    for mechanism in MECHANISMS[:2]:
        failed, login = [], settings(sasl, mechanism, "alice", "secret")
        producer = confluent_kafka.Producer({**login, "acks": "all", "retries": 0, "error_cb": lambda error: failed.append(str(error))})
        until = time.monotonic() + 7
        while time.monotonic() < until:
            producer.produce("again", b"x", on_delivery=lambda error, _: error and failed.append(str(error)))
            producer.poll(0.02)
        equal(producer.flush(20), 0, "records left")
        equal(failed, [])
    file = properties("SCRAM-SHA-256", "alice", "secret")
    text = tool(TOOLS + "ProducerPerformance", "--topic", "again", "--num-records", "700", "--record-size", "10", "--throughput", "100",
                "--command-config", file, "--command-property", "retries=0", bootstrap=sasl)
    has(text, "700 records sent")
    server.stop()


def bearer(address, make):
    return {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER",
            "oauth_cb": lambda _: make()}


with check("OAUTHBEARER: signed tokens are accepted, invalid ones are rejected, new keys are fetched"):
    site = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Issuer)
    threading.Thread(target=site.serve_forever, daemon=True).start()
    Issuer.new_key("one")
    handler = SECURITY + "oauthbearer.OAuthBearerValidatorCallbackHandler"
    server, sasl = start("bearer", [
        "listener.name.sasl_plaintext.sasl.enabled.mechanisms=OAUTHBEARER",
        f"listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config={SECURITY}oauthbearer.OAuthBearerLoginModule required;",
        f"listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class={handler}",
        f"sasl.oauthbearer.jwks.endpoint.url=http://127.0.0.1:{site.server_port}/keys",
        "sasl.oauthbearer.expected.issuer=https://issuer", "sasl.oauthbearer.expected.audience=kafka"])
    exchange(bearer(sasl, lambda: Issuer.token("one")), "bearer")
    # librdkafka re-authenticates with a new token before the old one expires.
    exchange(bearer(sasl, lambda: Issuer.token("one", seconds=5)), "bearer-short")
    for wrong in ({"aud": "other"}, {"iss": "https://other"}, {"exp": int(time.time()) - 60}):
        refusal(bearer(sasl, lambda: (Issuer.token("one", **wrong)[0], time.time() + 60)))
    Issuer.new_key("two")
    time.sleep(10)
    try:
        exchange(bearer(sasl, lambda: Issuer.token("two")), "bearer-two")
    finally:
        server.stop()


def milena(*arguments, status=0):
    return harness.milena(*arguments, status=status).text


def only_here():
    if SERVER != "milena":
        raise Skip("it applies to Milena's command line only")


with check("storage format creates the first user, and the milena command authenticates as that user"):
    only_here()
    port, data = harness.free_port(), HERE / "formatted"
    config = HERE / "formatted.properties"
    config.write_text(f"listeners=SASL_PLAINTEXT://127.0.0.1:{port}\nsecurity.inter.broker.protocol=SASL_PLAINTEXT\n"
                      f"sasl.enabled.mechanisms=SCRAM-SHA-256\nlog.dirs={data}\n")
    cluster = milena("storage", "random-uuid").strip()
    milena("storage", "format", "-t", cluster, "-c", str(config), "--add-scram", "SCRAM-SHA-256=[name=alice,password=geheim]")
    formatted = harness.Node("formatted", 1, "broker,controller")
    formatted.config = config
    formatted.spawn()
    try:
        file = properties("SCRAM-SHA-256", "alice", "geheim")
        at = ["--bootstrap-server", f"127.0.0.1:{port}", "--command-config"]
        milena("topics", "--create", "--topic", "letters", *at, file)
        has(milena("topics", "--list", *at, file), "letters")
        milena("configs", "--user", "bob", "--add-config", "SCRAM-SHA-256=[password=b0b]", *at, file)
        has(milena("configs", "--entity-type", "users", *at, file), "'bob'", "'alice'")
        has(milena("topics", "--list", *at, properties("SCRAM-SHA-256", "bob", "b0b")), "letters")
        wrong = milena("topics", "--list", *at, properties("SCRAM-SHA-256", "bob", "wrong"), status=1)
        has(wrong, "invalid user name or password")
        logged = formatted.output()
        true("b0b" not in logged and "geheim" not in logged, "a password is in the log")
    finally:
        formatted.stop(seconds=30)

with check("three nodes with ACLs authenticate to each other, and stay available when one is killed"):
    only_here()
    node = module("PLAIN", 'username="node" password="among-us" user_node="among-us" user_alice="secret"')
    cluster = harness.Cluster(HERE / "cluster", ["broker.session.timeout.ms=3000", "replica.lag.time.max.ms=3000"])
    for one in cluster.nodes:
        one.overrides += [
            "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
            "inter.broker.listener.name=PLAINTEXT", "sasl.mechanism.inter.broker.protocol=PLAIN",
            "sasl.mechanism.controller.protocol=PLAIN", "connections.max.reauth.ms=5000",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:node;User:alice",
            f"listener.name.plaintext.plain.sasl.jaas.config={node}", f"listener.name.controller.plain.sasl.jaas.config={node}"]
    cluster.start()
    try:
        login = settings(",".join(one.bootstrap for one in cluster.nodes), "PLAIN", "alice", "secret")
        exchange(login, "together", 100)
        cluster.nodes[0].kill()
        exchange(login, "without-one", 100)
        cluster.nodes[0].start()
        time.sleep(6)
        cluster.nodes[1].kill()
        exchange(login, "without-another", 100)
    finally:
        cluster.kill()

finish()
