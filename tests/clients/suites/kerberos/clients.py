"""The principals that each client gets from Milena and from Kafka, and a mirror between them."""

import json
import os
import pathlib
import re

from realm import AUTHORIZER, Kdc

import harness
from checks import check, equal, has, true
from harness import milena, wait_until

RULES = "RULE:[1:$1@$0](Partner.*@OTHER)s/@.*///L,RULE:[2:$1-$2](etl-.*)s/[.]/_/g,DEFAULT"
USERS = {
    "alice@HOME": "alice",
    "bob/laptop@HOME": "bob",
    "etl/a.b.c@HOME": "etl-a_b_c",
    "PartnerOne@OTHER": "partnerone",
    "alice@OTHER": None,
}
SETTINGS = [AUTHORIZER, "super.users=User:kafka;User:ANONYMOUS", f"sasl.kerberos.principal.to.local.rules={RULES}"]


def java(kdc: Kdc, *arguments: str) -> list[str]:
    return harness.kafka.java(*arguments, options=[f"-Djava.security.krb5.conf={kdc.config}", "-XX:TieredStopAtLevel=1"])


def users_of(kdc: Kdc, bootstrap: str, principal: str) -> dict[str, list[str] | None]:
    """Return for each client the user whose topic it sees, or None if it cannot log in."""
    # Kafka closes the connection of an unmapped principal, so clients retry.
    file = kdc.client_file(principal, default_api_timeout_ms="10000", request_timeout_ms="10000")
    kdc.kinit(principal)
    librdkafka = ["-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.kerberos.min.time.before.relogin=0"]
    commands = {
        "java": java(kdc, "org.apache.kafka.tools.TopicCommand", "--list", "--bootstrap-server", bootstrap, "--command-config", file),
        "kcat": ["kcat", "-L", "-m", "3", "-b", bootstrap, *librdkafka],
        "sarama": [os.environ["SARAMA"], "kerberos", bootstrap, principal, kdc.keytab(principal)],
        "milena with a keytab": [harness.milena_binary(), "topics", "--list", "-b", bootstrap, "--command-config", file],
        "milena with the cache": [harness.milena_binary(), "topics", "--list", "-b", bootstrap, *librdkafka],
    }
    results = {client: harness.run(*command, status=None) for client, command in commands.items()}
    return {client: None if done.returncode else re.findall(r"of\.([\w-]+)", done.stdout) for client, done in results.items()}


def run(kdc: Kdc) -> None:
    admin = kdc.client_file("kafka/localhost@HOME")
    ours = kdc.broker(harness.Milena, "ours", *SETTINGS, "milena.audit.events=login", "milena.audit.file=audit.log")
    ours.overrides += ["connections.max.reauth.ms=3000", f"milena.mirror.kerberos.keytabs={kdc.service}"]
    theirs = kdc.broker(harness.Kafka, "theirs", *SETTINGS)
    harness.start(ours, theirs)

    def command(node: harness.Broker, line: str, status: int = 0, stdin: str | None = None) -> harness.Result:
        return milena(*line.split(), "-b", node.bootstrap, "--command-config", admin, status=status, stdin=stdin)

    for node in (ours, theirs):
        for user in filter(None, USERS.values()):
            command(node, f"topics --create --topic of.{user}")
            command(node, f"acls --add --allow-principal User:{user} --operation All --topic of.{user}")
        for principal, user in USERS.items():
            with check(f"{node.name}: each client of {principal} is {user or 'refused'}"):
                found = users_of(kdc, node.bootstrap, principal)
                equal(found, dict.fromkeys(found, user and [user]))

    with check("the audit log has the user, or the reason for a refusal"):
        events = [json.loads(line) for line in (ours.directory / "audit.log").read_text().splitlines()]
        has(str([event for event in events if event["outcome"] == "success"]), "User:partnerone", "GSSAPI")
        has(str([event for event in events if event["outcome"] != "success"]), "applies to alice@OTHER")

    with check("Java's producer re-authenticates on its connection, and the user's quota applies"):
        command(ours, "configs --alter --user alice --add-config producer_byte_rate=60000")
        load = "--topic of.alice --num-records 900 --record-size 1000 --throughput 150 --print-metrics"
        file = kdc.client_file("alice@HOME", bootstrap_servers=ours.bootstrap)
        metrics = harness.run(*java(kdc, "org.apache.kafka.tools.ProducerPerformance", *load.split(), "--command-config", file)).stdout
        for name in ("successful-reauthentication-total", "produce-throttle-time-max"):
            true(float(re.findall(rf"{name}:\S+\s+: (\S+)", metrics)[0]) > 0, f"{name} is 0")

    with check("a command takes its login and krb5.conf from KAFKA_OPTS"):
        pathlib.Path("client.jaas").write_text(f"KafkaClient {{ {kdc.jaas('alice@HOME')} }};")
        environment = {key: value for key, value in os.environ.items() if key != "KRB5_CONFIG"}
        environment["KAFKA_OPTS"] = f"-Djava.security.auth.login.config=client.jaas -Djava.security.krb5.conf={kdc.config}"
        words = ["topics", "--list", "-b", ours.bootstrap, "--command-property", "security.protocol=SASL_PLAINTEXT"]
        has(harness.run(harness.milena_binary(), *words, env=environment).stdout, "of.alice")

    with check("a consumer with a ticket cache outlives its ticket"):
        for principal in ("alice@HOME", "kafka/localhost@HOME"):
            kdc.admin(f"modprinc -maxrenewlife 1d {principal}")
        kdc.kinit("alice@HOME", "-l", "8s", "-r", "1h")
        consumer = harness.Process("the consumer", pathlib.Path("consumer.log"))
        login = ["-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=GSSAPI"]
        consumer.launch([harness.milena_binary(), "consume", "of.alice", "-b", ours.bootstrap, *login])
        first = harness.run("klist").stdout
        wait_until("it is renewed twice", lambda: renewals(kdc) >= 2, seconds=40)
        true(harness.run("klist").stdout != first, "the cache is unchanged")
        wait_until("it reads", lambda: command(ours, "produce of.alice", stdin="late\n") and "late" in consumer.output(), seconds=30)
        consumer.kill()

    with check("a mirror copies from Kafka with a keytab that the broker allows, and with no other"):
        command(theirs, "topics --create --topic orders")
        command(theirs, "produce orders", stdin="one\ntwo\n")
        create = "mirrors --create --mirror old --mirror-config"
        has(command(ours, f"{create} {kdc.client_file('alice@HOME', bootstrap_servers=theirs.bootstrap)}", 1).text, "kerberos.keytabs")
        cache = kdc.client_file("alice@HOME", bootstrap_servers=theirs.bootstrap, sasl_jaas_config="")
        has(command(ours, f"{create} {cache}", 1).text, "ticket cache")
        pathlib.Path("source.properties").write_text(f"{pathlib.Path(admin).read_text()}bootstrap.servers={theirs.bootstrap}\n")
        command(ours, f"{create} source.properties")
        command(ours, "mirrors --start --mirror old --topics orders")
        equal(command(ours, "consume orders --from-beginning --max-messages 2").stdout.split(), ["one", "two"])
    ours.stop()
    theirs.stop()


def renewals(kdc: Kdc) -> int:
    return len(re.findall(r"TGS_REQ.*ISSUE.* alice@HOME for krbtgt/HOME@HOME", kdc.output()))
