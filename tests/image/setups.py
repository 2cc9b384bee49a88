"""The ways in which people start Kafka's images. `run` starts this program as the first process of its namespaces."""
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from urllib.request import Request

from engine import Container, Engine
from harness import DIRECT, ROOT, run, wait_until

CONFLUENT = "/etc/confluent/docker"


def settings(prefix: str = "KAFKA_", **values: object) -> dict[str, str]:
    return {prefix + name.upper(): str(value) for name, value in values.items()}


def contains(text: str, *parts: str) -> None:
    for part in parts:
        assert part in text, f"{part!r} is not in:\n{text[-3000:]}"


def write(broker: Container, *client: str) -> None:
    broker.kcat("-blocalhost:9092", *client, "-P", "-tletters", stdin="dear Milena\n")


def read(broker: Container, *client: str) -> None:
    contains(broker.kcat("-blocalhost:9092", *client, "-Ceq", "-tletters"), "dear Milena")


def round_trip(broker: Container, *client: str) -> None:
    write(broker, *client)
    read(broker, *client)


def login(mechanism: str, user: str, password: str) -> list[str]:
    return ["-Xsecurity.protocol=SASL_PLAINTEXT", f"-Xsasl.mechanism={mechanism}", f"-Xsasl.username={user}", f"-Xsasl.password={password}"]


def volumes(engine: Engine) -> None:
    """a replaced container keeps its records on the volume of each common image"""
    targets = ["/var/lib/kafka/data", "/bitnami", "/bitnami/kafka", "/bitnami/kafka/data", "/kafka", "/kafka/data",
               "/tmp/kraft-combined-logs", "/tmp/kafka-logs", "/tmp"]
    for number, target in enumerate(targets):
        for step in (write, read):
            broker = Container(engine, "kafka", {}, [f"data-{number}:{target}"]).start().ready()
            step(broker)
            assert "KAFKA_LOG_DIRS" not in broker.output(), broker.output()
            broker.remove()


def unused_volumes(engine: Engine) -> None:
    """existing data stays where it is, and a volume without the data causes a warning"""
    write(Container(engine, "kafka", {}, ["earlier:/var/lib/kafka/data"]).start().ready())
    engine.remove_all()
    read(Container(engine, "kafka", {}, ["earlier:/var/lib/kafka/data", "unused:/bitnami"]).start().ready())
    for target, variables in (("/data", {}), ("/var/lib/kafka", {}), ("/bitnami", settings(log_dirs="/tmp/logs"))):
        broker = Container(engine, "other", variables, [f"unused:{target}"]).start().ready()
        contains(broker.output(), f"a volume is mounted at {target}, but the data is in")
        broker.remove()


def users(engine: Engine) -> None:
    """any user in group 0 can write the data, and the image's user can write a volume of Bitnami's user"""
    round_trip(Container(engine, "openshift", {}, user="1000660000:0").start().ready())
    volume = engine.volume("of-1001", "/bitnami")
    run("chown", "--recursive", "1001:0", volume)
    round_trip(Container(engine, "bitnami", {}, ["of-1001:/bitnami"]).start().ready())


def health_checks(engine: Engine) -> None:
    """the usual health checks fail without a broker, and pass with one"""
    broker = Container(engine, "kafka", {})
    checks = ["nc -z localhost 9092", "cub kafka-ready -b localhost:9092 1 0", "kafka-cluster.sh cluster-id -b localhost:9092",
              *(f"{script} --bootstrap-server localhost:9092 --list" for script in
                ("kafka-topics", "/bin/kafka-topics", "/opt/kafka/bin/kafka-topics.sh", "/opt/bitnami/kafka/bin/kafka-topics.sh"))]
    for check in checks[:4]:
        assert broker.execute("sh", "-c", check, status=None).returncode in (1, 2), check
    broker.start().ready()
    for check in checks:
        broker.execute("sh", "-c", check)
    broker.execute(*"cub kafka-ready -b localhost:9092 2 1".split(), status=1)


def zookeeper(engine: Engine) -> None:
    """one broker with ZooKeeper's settings creates its topics; several stop, and form a cluster with the printed variables"""
    single = settings(zookeeper_connect="zookeeper:2181", advertised_host_name="kafka", create_topics="letters:3:1,names:1:1:compact")
    broker = Container(engine, "kafka", single).start("start-kafka.sh").ready()
    contains(run("kcat", "-bkafka", "-L").stdout, "at kafka:9092", '"letters" with 3 partitions')
    contains(broker.execute("milena", "topics", "describe", "names").stdout, "cleanup.policy=compact")

    nodes = []
    for node in (1, 2, 3):
        variables = settings(zookeeper_connect="zookeeper:2181", broker_id=node, create_topics="letters:1:3",
                             advertised_host_name=f"kafka-{node}")
        refused = Container(engine, f"kafka-{node}", variables).start()
        advice = dict(re.findall(r"^\t(KAFKA_\w+)=(.*)", refused.failure().replace("HOST-", "kafka-"), re.MULTILINE))
        refused.remove()
        nodes.append(Container(engine, f"kafka-{node}", variables | advice))
    for container in nodes:
        container.start()
    wait_until("the topic has three replicas", lambda: re.search(r"isrs: \d,\d,\d", run("kcat", "-bkafka-1", "-L", status=None).stdout))
    round_trip(nodes[2].ready())


def addresses(engine: Engine) -> None:
    """voters without advertised listeners use their host names, and a health check passes although it cannot reach the peers"""
    def cluster(advertised: Callable[[int], dict[str, str]]) -> list[Container]:
        common = settings(listeners="PLAINTEXT://:9092,CONTROLLER://:9093", controller_quorum_voters="0@n0:9093,1@n1:9093,2@n2:9093")
        nodes = [Container(engine, f"n{node}", common | settings(node_id=node) | advertised(node)).start() for node in range(3)]
        return [container.ready() for container in nodes]

    cluster(lambda _: {})
    wait_until("all brokers are listed", lambda: all(f"at n{node}:9092" in run("kcat", "-bn0", "-L").stdout for node in range(3)))
    engine.remove_all()
    first, *_ = cluster(lambda node: settings(advertised_listeners=f"PLAINTEXT://localhost:{9092 + 100 * node}"))
    check = ["kafka-broker-api-versions", "--bootstrap-server", "localhost:9092"]
    wait_until("the check names an unreachable peer", lambda: "broker 2" in first.execute(*check).stderr)


def bitnami_logins(engine: Engine) -> None:
    """Bitnami's users log in to a cluster with each mechanism, but not to its controllers"""
    names = [f"kafka-{node}" for node in range(3)]
    common = settings(client_users="alice,bob", client_passwords='a"$x,b', inter_broker_user="node", inter_broker_password="n",
                      controller_user="controller", controller_password="c") | settings(
        "KAFKA_CFG_", process_roles="controller,broker", listeners="CLIENT://:9092,INTERNAL://:9094,CONTROLLER://:9093",
        listener_security_protocol_map="CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        controller_quorum_voters=",".join(f"{node}@{name}:9093" for node, name in enumerate(names)), inter_broker_listener_name="INTERNAL",
        controller_listener_names="CONTROLLER", sasl_mechanism_controller_protocol="PLAIN", default_replication_factor=3,
        sasl_mechanism_inter_broker_protocol="SCRAM-SHA-512")
    nodes = [Container(engine, name, common | settings("KAFKA_CFG_", node_id=node)) for node, name in enumerate(names)]
    for container in nodes:
        container.start("/run.sh", entrypoint=["/opt/bitnami/scripts/kafka/entrypoint.sh"])
    for container in nodes:
        container.ready()
    for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"):
        round_trip(nodes[0], *login(mechanism, "alice", 'a"$x'))
    for port, user, password in ((9092, "user", "bitnami"), (9092, "bob", "a"), (9093, "bob", "b")):
        contains(nodes[0].kcat(f"-blocalhost:{port}", *login("PLAIN", user, password), "-L", "-m2", status=1), "SASL authentication error")


def bitnami_certificates(engine: Engine) -> None:
    """Bitnami's PEM files are found, and clients need a certificate by default"""
    certs = engine.home / "certs"
    certs.mkdir()
    key, certificate = certs / "kafka.keystore.key", certs / "kafka.keystore.pem"
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=kafka", "-addext", "subjectAltName=DNS:localhost",
        "-addext", "basicConstraints=CA:FALSE", "-keyout", key, "-out", certificate)
    key.chmod(0o644)
    shutil.copy(certificate, certs / "kafka.truststore.pem")
    variables = settings(tls_type="PEM") | settings("KAFKA_CFG_", listeners="SSL://localhost:9092", inter_broker_listener_name="SSL")
    broker = Container(engine, "kafka", variables, [f"{certs}:/opt/bitnami/kafka/config/certs"]).start().ready()
    client = ["-Xsecurity.protocol=SSL", f"-Xssl.ca.location={certificate}"]
    round_trip(broker, *client, f"-Xssl.key.location={key}", f"-Xssl.certificate.location={certificate}")
    broker.kcat("-blocalhost:9092", *client, "-L", "-m2", status=1)


def testcontainers(engine: Engine) -> None:
    """the steps of each Testcontainers module start a broker that prints the awaited line"""
    listeners = "PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093"
    with_zookeeper = settings(listeners=listeners, inter_broker_listener_name="BROKER", broker_id=1, offsets_topic_replication_factor=1,
                              listener_security_protocol_map="BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT")
    kraft = with_zookeeper | settings(listeners=f"{listeners},CONTROLLER://0.0.0.0:9094", process_roles="broker,controller", node_id=1,
                                      controller_listener_names="CONTROLLER", controller_quorum_voters="1@localhost:9094")
    advertise = "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://$(hostname -i):9093"
    embedded = "export KAFKA_ZOOKEEPER_CONNECT=localhost:2181; echo clientPort=2181 >z.properties; zookeeper-server-start z.properties &"
    cluster_id = "MkU3OEVBNTcwNTJENDM2Qk"
    formatting = (f"sed -i /ZOOKEEPER/d {CONFLUENT}/configure; "
                  f"echo 'kafka-storage format --ignore-formatted -t {cluster_id} -c /etc/kafka/kafka.properties' >>{CONFLUENT}/configure")
    steps = f". {CONFLUENT}/bash-config; {CONFLUENT}/configure; {CONFLUENT}/launch"
    in_opt = "echo /etc/kafka/docker/run >/opt/kafka/start.sh; chmod 755 /opt/kafka/start.sh; /opt/kafka/start.sh"
    for shell, variables, script, line in (
        ("sh", with_zookeeper, [embedded, steps], "[KafkaServer id=1] started"),
        ("sh", kraft, [formatting, steps], "Kafka Server started"),
        ("bash", kraft, [formatting, f"echo >{CONFLUENT}/ensure", steps], "Transitioning from RECOVERY to RUNNING"),
        ("bash", with_zookeeper, [f"echo >{CONFLUENT}/ensure", embedded, f"{CONFLUENT}/run"], "[KafkaServer id=1] started"),
        ("bash", kraft, [in_opt], "Kafka Server started"),
    ):
        broker = Container(engine, "3fa85f645712", variables).start(shell, "-c", "\n".join([advertise, *script])).ready()
        round_trip(broker)
        contains(broker.stdout(), line)
        if embedded in script:
            broker.execute("nc", "-z", "localhost", "2181")
        if formatting in script:
            contains(broker.execute("milena", "brokers", "cluster-id").stdout, cluster_id)
        broker.remove()


def own_compose_files(engine: Engine) -> None:
    """both of our Compose files start, and serve the console outside the container"""
    for file, names in (("compose.yaml", ["milena"]), ("compose-cluster.yaml", ["milena-1", "milena-2", "milena-3"])):
        shared, *services = re.split(r"^  milena(?:-\d)?:$", (ROOT / "deploy" / file).read_text(), flags=re.MULTILINE)
        nodes = [Container(engine, name, dict(re.findall(r"^ +(KAFKA_\w+): (.*)", shared + service, re.MULTILINE)))
                 for name, service in zip(names, services, strict=True)]
        for container in nodes:
            container.start()
        for container, service in zip(nodes, services, strict=True):
            contains(service, ":9555")
            request = Request(f"http://{container.ready().name}:9555", headers={"Host": "localhost:9555"})
            contains(DIRECT.open(request).read().decode(), "Topics")
        engine.remove_all()


def main() -> None:
    known: list[Callable[[Engine], None]] = [volumes, unused_volumes, users, health_checks, zookeeper, addresses, bitnami_logins,
                                             bitnami_certificates, testcontainers, own_compose_files]
    setups = {setup.__name__: setup for setup in known}
    names = sys.argv[2:] or list(setups)
    if os.getpid() != 1 or len(sys.argv) < 2 or not set(names) <= setups.keys():
        sys.exit(f"usage: tests/image/run IMAGE.tar.gz [{'|'.join(setups)}]...")
    home = Path(tempfile.mkdtemp(prefix="milena-image-"))
    print(f"after a failure, the logs stay in {home}")
    engine = Engine(Path(sys.argv[1]), home)
    for name in names:
        print(f"{setups[name].__doc__} ... ", end="")
        setups[name](engine)
        engine.remove_all()
        print("ok")
    shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    main()
