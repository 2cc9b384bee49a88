"""Every client with every authentication method, over TLS and with ACLs: only Alice may write to `letters`.

Each attempt sends a unique value. The suite reads the topic to see whether it was stored, instead of trusting the client.
"""
import json
import os
import pathlib
import socket
import ssl
import subprocess
import sys
import time

from confluent_kafka import Producer

import harness
from checks import SERVER, Skip, check, equal, finish, has, true
from issuer import Issuer
from kafka_tools import JAVA, TOOLS, tool

HERE, SUITES = pathlib.Path.cwd(), pathlib.Path(__file__).parent
SECURITY = "org.apache.kafka.common.security."
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
TOKEN = HERE / "token"

if SERVER != "milena":
    with check("clients log in"):
        raise Skip("it relies on files being reloaded when they change")
    finish()
    sys.exit()


def run(*command: object) -> str:
    return harness.run(*command).stdout


def request(name, subject, *more):
    run("openssl", "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", f"/CN={subject}",
        "-keyout", f"{name}.key", "-out", f"{name}.crt", *more)


def keystore(name, subject, authority="ours", days=2):
    """Create a key and its certificate, and atomically replace the keystore file."""
    request(name, subject, "-addext", "subjectAltName=IP:127.0.0.1")
    signed = run("openssl", "x509", "-req", "-in", f"{name}.crt", "-CA", f"{authority}.crt", "-CAkey", f"{authority}.key",
                 "-days", days, "-copy_extensions", "copy")
    (HERE / "next.pem").write_text((HERE / f"{name}.key").read_text() + signed)
    return str((HERE / "next.pem").replace(HERE / f"{name}.pem"))


def properties(keystore=None, mechanism=None, user=None, secret=None, more="", **_):
    """Convert credentials to a properties file for the Java and Rust clients."""
    lines = [f"security.protocol={'SASL_SSL' if mechanism else 'SSL'}", "ssl.truststore.type=PEM", "ssl.truststore.location=ours.crt"]
    if keystore:
        lines += ["ssl.keystore.type=PEM", f"ssl.keystore.location={keystore}"]
    if mechanism == "OAUTHBEARER":
        TOKEN.write_text(secret)
        lines += [f"sasl.mechanism={mechanism}", f"sasl.jaas.config={SECURITY}oauthbearer.OAuthBearerLoginModule required;",
                  f"sasl.login.callback.handler.class={SECURITY}oauthbearer.OAuthBearerLoginCallbackHandler",
                  f"sasl.oauthbearer.token.endpoint.url={TOKEN.as_uri()}"]
    elif mechanism:
        module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
        lines += [f"sasl.mechanism={mechanism}", f'sasl.jaas.config={SECURITY}{module} required username="{user}" password="{secret}" {more};']
    (HERE / "client.properties").write_text("\n".join(lines))
    return "client.properties"


def console(*program):
    return lambda login: [*program, "--bootstrap-server", login["address"], "--topic", login["topic"], "--sync",
                          "--max-block-ms", "10000", "--command-config", properties(**login)]


def described(*program):
    return lambda login: [*program, json.dumps(login)]


CLIENTS = {
    "Java": console(*JAVA, f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={TOKEN.as_uri()}", TOOLS + "ConsoleProducer"),
    "librdkafka": described(sys.executable, SUITES / "login.py", "librdkafka"),
    "kafka-python": described(sys.executable, SUITES / "login.py", "kafka-python"),
    "franz-go": described(os.environ["GO_SUITE"], "login"),
    "kafkajs": described("node", SUITES / "login.js"),
    "milena": console(harness.milena_binary(), "produce"),
}


def milena(*arguments):
    return run(harness.milena_binary(), *arguments, "--bootstrap-server", server.bootstrap)


def stored(topic):
    count = int(milena("offsets", "--topic", topic).rsplit(":", 1)[1])
    return milena("consume", "--topic", topic, "--partition", 0, "--offset", 0, "--max-messages", count).split() if count else []


def attempt(client, gets_in, **login):
    value = str(time.monotonic_ns())
    login |= {"address": WITH_SASL if "mechanism" in login else WITH_CERTIFICATES, "topic": "letters", "value": value, "authority": "ours.crt"}
    done = subprocess.run(CLIENTS[client](login), input=value, capture_output=True, text=True, timeout=90)
    equal((done.returncode == 0, value in stored("letters")), (gets_in, gets_in), f"(reported success, record stored) ({done.stderr[-300:]})")


def shown_certificate():
    context = ssl.create_default_context(cafile="ours.crt")
    with socket.create_connection(WITH_SASL.split(":"), 10) as plain, context.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
        return connection.getpeercert()["serialNumber"]


for authority in ("ours", "foreign"):
    request(authority, authority, "-x509", "-days", "2", "-addext", "keyUsage=keyCertSign")
ALICE = keystore("alice", "alice")
REFUSED = {"an expired certificate": keystore("expired", "alice", days=-1), "a certificate from an untrusted CA": keystore("stranger", "alice", "foreign"),
           "a certificate without permissions": keystore("bob", "bob")}
Issuer.new_key("issuer")
(HERE / "keys.json").write_text(json.dumps({"keys": list(Issuer.keys.values())}))

server = harness.Milena(HERE / "guarded")
WITH_CERTIFICATES, WITH_SASL = f"127.0.0.1:{server.port + 1}", f"127.0.0.1:{harness.free_port()}"
server.overrides = [
    f"listeners=PLAINTEXT://{server.bootstrap},SSL://{WITH_CERTIFICATES},SASL_SSL://{WITH_SASL}",
    f"ssl.keystore.location={keystore('broker', 'broker')}", f"ssl.truststore.location={HERE / 'ours.crt'}", "ssl.client.auth=required",
    "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/", "sasl.enabled.mechanisms=" + ",".join(MECHANISMS),
    f'listener.name.sasl_ssl.plain.sasl.jaas.config={SECURITY}plain.PlainLoginModule required user_alice="secret";',
    f"sasl.oauthbearer.jwks.endpoint.url={(HERE / 'keys.json').as_uri()}", "sasl.oauthbearer.expected.issuer=https://issuer",
    "sasl.oauthbearer.expected.audience=kafka", "delegation.token.secret.key=for-tokens",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS"]
server.start()
try:
    for topic in ("letters", "load"):
        milena("topics", "--create", "--topic", topic)
        milena("acls", "--add", "--allow-principal", "User:alice", "--producer", "--topic", topic)
    for mechanism in MECHANISMS[1:3]:
        milena("configs", "--user", "alice", "--add-config", f"{mechanism}=[password=secret]")

    for client in CLIENTS:
        for mechanism in MECHANISMS:
            with check(f"{client} authenticates with {mechanism}, and fails with a wrong secret"):
                right, wrong = "secret", "wrong"
                if (client, mechanism) == ("milena", "OAUTHBEARER"):
                    raise Skip("the Rust client does not support tokens from an issuer")
                if mechanism == "OAUTHBEARER":
                    (right, _), (wrong, _) = Issuer.token("issuer"), Issuer.token("issuer", aud="other")
                attempt(client, True, mechanism=mechanism, user="alice", secret=right)
                attempt(client, False, mechanism=mechanism, user="alice", secret=wrong)
        with check(f"{client} authenticates as the subject of its certificate"):
            attempt(client, True, keystore=ALICE)
        for what, refused in REFUSED.items():
            with check(f"{client} cannot write with {what}"):
                attempt(client, False, keystore=refused)

    with check("milena delegation-tokens creates a token that Kafka's tool lists and that authenticates until it is revoked"):
        def tokens(*arguments):
            return run(harness.milena_binary(), "delegation-tokens", *arguments, "--bootstrap-server", WITH_CERTIFICATES,
                       "--command-config", properties(ALICE))

        token, hmac = tokens("--create", "--renewer-principal", "User:bob").splitlines()[-1].split()[:2]
        has(tokens("--renew", "--hmac", hmac, "--renew-time-period", 600_000), "New expiry date")
        theirs = tool(TOOLS + "DelegationTokenCommand", "--describe", "--command-config", properties(ALICE), bootstrap=WITH_CERTIFICATES)
        equal(tokens("--describe").split()[-8:-3], theirs.split()[-8:-3], "the token's line without its timestamps")
        by_token = {"mechanism": "SCRAM-SHA-256", "user": token, "secret": hmac, "more": 'tokenauth="true"'}
        for client in ("Java", "milena"):
            attempt(client, True, **by_token)
        tokens("--expire", "--hmac", hmac)
        for client in ("Java", "milena"):
            attempt(client, False, **by_token)

    with check("the broker's key is replaced three times under load without losing a connection or record"):
        errors, sent, deadline = [], 0, time.monotonic() + 60
        producer = Producer({"bootstrap.servers": WITH_CERTIFICATES, "security.protocol": "SSL", "ssl.ca.location": "ours.crt",
                             "ssl.key.location": ALICE, "ssl.certificate.location": ALICE, "retries": 0, "error_cb": errors.append})
        for _ in range(3):
            before = shown_certificate()
            keystore("broker", "broker")
            while shown_certificate() == before:
                true(time.monotonic() < deadline, "the broker still presents the old certificate")
                for sent in range(sent + 1, sent + 201):
                    producer.produce("load", str(sent))
                producer.poll(0.02)
        equal((producer.flush(30), errors), (0, []), "records left, and errors")
        equal(stored("load"), [str(number) for number in range(1, sent + 1)])
finally:
    server.stop()
finish()
