"""The ways in which people start Kafka's images, on a Docker Engine."""
import re
import shutil
from collections.abc import Callable, Sequence

import testcontainers_modules
from checks import check, contains
from docker_engine import IMAGE, Container, Engine, docker
from harness import ROOT, Result, read_url, run, wait_until

# Some Testcontainers modules take the tag for Confluent's version.
CONFLUENT_TAG = "milena:8.0.0"


def settings(prefix: str = "KAFKA_", **values: object) -> dict[str, str]:
    return {prefix + name.upper(): str(value) for name, value in values.items()}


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
    """any user in group 0 can write the data, also on a volume of Bitnami's user; another user is told which id needs it"""
    round_trip(Container(engine, "openshift", {}, [], "--user=1000660000:0").start().ready())
    docker("run", "--rm", "--user=0", "--volume=of-1001:/bitnami", IMAGE, "chown", "--recursive", "1001:0", "/bitnami")
    round_trip(Container(engine, "bitnami", {}, ["of-1001:/bitnami"]).start().ready())
    contains(Container(engine, "other", {}, [], "--user=1002:1002").start().failure(), "chown -R 1002")


def health_checks(engine: Engine) -> None:
    """the usual health checks fail without a broker, and pass with one"""
    broker = Container(engine, "kafka", {}).start("sleep", "infinity")
    checks = ["nc -z localhost 9092", "cub kafka-ready -b localhost:9092 1 0", "kafka-broker-api-versions -b localhost:9092",
              "kafka-cluster.sh cluster-id -b localhost:9092",
              *(f"{script} --bootstrap-server localhost:9092 --list" for script in
                ("kafka-topics", "/bin/kafka-topics", "/opt/kafka/bin/kafka-topics.sh", "/opt/bitnami/kafka/bin/kafka-topics.sh"))]
    for command in checks[:3]:
        assert broker.execute("sh", "-c", command, status=None).returncode in (1, 2), command
    broker.remove()
    broker.start().ready()
    for command in checks:
        broker.execute("sh", "-c", command)
    broker.execute(*"cub kafka-ready -b localhost:9092 2 1".split(), status=1)


def own_health_check(engine: Engine) -> None:
    """the image's check passes in a toolbox and with any HTTP listener, but not before a broker is ready or after it has exited"""
    export = "export KAFKA_MILENA_HTTP_LISTENER=$(hostname -i):9000; exec /etc/kafka/docker/run"
    healthy = [Container(engine, "toolbox", {}).start("sleep", "infinity"),
               Container(engine, "moved", settings(milena_http_listener="127.0.0.1:9000"), [], "--read-only").start(),
               Container(engine, "scripted", {}).start("bash", "-c", export),
               Container(engine, "shell", {}).start("sh", "-c", "sleep infinity; true"),
               Container(engine, "closed", {}).start("--override", "milena.http.listener=")]
    voters = settings(listeners="PLAINTEXT://:9092,CONTROLLER://:9093", controller_quorum_voters="1@waiting:9093,2@b:9093,3@c:9093")
    waiting = Container(engine, "waiting", voters | settings(node_id=1)).start()
    exited = Container(engine, "exited", {})
    exited.start("bash", "-c", "timeout --preserve-status 5 milena --env --override milena.http.listener=; echo ended; sleep infinity")
    late = Container(engine, "late", {}).start("timeout", "600", "sh", "-c", "sleep 8; /etc/kafka/docker/run").healthy()
    contains(late.output(), "is ready")
    for container in healthy:
        container.healthy()
    # `docker compose up --wait` waits for at least one interval.
    definition = waiting.inspect()["Config"]["Healthcheck"]
    assert definition["Interval"] <= 3e9
    command = definition["Test"][1:]
    wait_until("the broker has exited", lambda: "ended" in exited.output())
    for container in (waiting, exited):
        container.execute(*command, status=1)
    # A mistyped command tries to start a second broker.
    for mistake in (["status"], ["--env"]):
        late.execute("milena", *mistake, status=1)
        late.execute(*command)


def commands(engine: Engine) -> None:
    """the arguments after the image's name can be any of Milena's commands, or start an ephemeral broker"""
    def command(*arguments: str) -> str:
        return docker("run", "--rm", "--network=container:kafka", IMAGE, *arguments).stdout

    write(Container(engine, "kafka", settings(node_id=7, milena_registry_enable="true")).start("serve", "--http").ready())
    wait_until("the HTTP API is served", lambda: "letters" in read_url("http://kafka:8082/topics"))
    wait_until("the registry is served", lambda: read_url("http://kafka:8081/subjects") == "[]")
    assert command("id", "-u") == "1000\n"
    assert command("topics", "--list") == "letters\n"
    contains(command("consume", "letters", "--group", "readers", "--until-end"), "dear Milena")
    assert command("groups", "--list") == "readers\n"
    contains(command("brokers", "list-endpoints"), "\n7 ")
    ephemeral = Container(engine, "ephemeral", {}).start("--ephemeral")
    address = wait_until(ephemeral.output, lambda: re.search(r"127.0.0.1:\d+", ephemeral.output()), seconds=30)
    contains(ephemeral.kcat("-b", address[0], "-L"), "1 brokers")


def start_up_scripts(engine: Engine) -> None:
    """under Kafka's names, the tools wait for a broker that starts late, and the consumers for their topic"""
    address = "--bootstrap-server=kafka:9092"
    consumer = ["kafka-console-consumer.sh", address, "--max-messages=1"]
    scripts = [[*consumer, "--topic=letters"], [*consumer, "--include=let.*"], [*consumer, "--topic=letters", "--partition=0"],
               ["kafka-consumer-groups", address, "--list"], ["kafka-topics.sh", address, "--create", "--topic=names"]]
    tools = [Container(engine, f"tool-{number}", {}).start(*script) for number, script in enumerate(scripts)]
    stopped = [Container(engine, f"stopped-{number}", {}).start(*script) for number, script in enumerate((scripts[0], scripts[-1]))]
    # Under its own name, a command gives up, which shows that the others have waited longer.
    contains(Container(engine, "impatient", {}).start("topics", address, "--list").failure(), "tried for 5 seconds")
    for tool in stopped:
        contains(tool.output(), "cannot connect to kafka:9092")
        docker("stop", "--time=20", tool.name)
        assert tool.wait() == 143
    broker = Container(engine, "kafka", settings(advertised_listeners="PLAINTEXT://kafka:9092")).start().ready()
    for tool in tools[:3]:
        wait_until(tool.output, lambda: "waiting until the topic is created" in tool.output(), seconds=30)  # noqa: B023
    write(broker)
    assert [tool.wait() for tool in tools] == [0] * len(tools)
    for tool in tools[:3]:
        contains(tool.output(), "dear Milena")
    contains(broker.execute(*consumer, "--topic=none", "--timeout-ms=500").stderr, "Processed a total of 0 messages")
    assert broker.execute("milena", "topics", "list").stdout.split() == ["letters", "names"]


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
    command = ["kafka-broker-api-versions", "--bootstrap-server", "localhost:9092"]
    wait_until("the check names an unreachable peer", lambda: "broker 2" in first.execute(*command).stderr)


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
    entry_point = "--entrypoint=/opt/bitnami/scripts/kafka/entrypoint.sh"
    nodes = [Container(engine, name, common | settings("KAFKA_CFG_", node_id=node), [], entry_point) for node, name in enumerate(names)]
    for container in nodes:
        container.start("/run.sh")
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
    """the Testcontainers modules of five languages start a broker"""
    docker("tag", IMAGE, CONFLUENT_TAG)
    for name, command in testcontainers_modules.variants().items():
        print(f"{name}, ", end="")
        with testcontainers_modules.started(command, CONFLUENT_TAG if "kraft" in name else IMAGE, engine.home / "modules.log") as address:
            # Node's module returns before any broker has started, so this client retries as others do.
            run("kcat", "-b", address, "-PE", "-tletters", stdin="dear Milena\n")
            contains(run("kcat", "-b", address, "-Greaders", "-obeginning", "-c1", "letters").stdout, "dear Milena")


def compose(file: str, *arguments: str, status: int | None = 0, stdin: str | None = None) -> Result:
    return docker("compose", "--file", ROOT / "deploy" / file, *arguments, status=status, stdin=stdin)


def own_compose_files(_: Engine) -> None:
    """both of our Compose files serve the host and commands in their containers, and keep their records"""
    docker("tag", IMAGE, "milena")
    for file, names in (("compose.yaml", ["milena"]), ("compose-cluster.yaml", ["milena-1", "milena-2", "milena-3"])):
        compose(file, "up", "--detach", "--wait")
        compose(file, "exec", names[0], "milena", "topics", "create", "letters", "--partitions=3")
        for index, name in enumerate(names):
            for partition in range(3):
                compose(file, "exec", "-T", name, "milena", "produce", "letters", f"--partition={partition}", stdin="dear Milena\n")
            contains(read_url(f"http://localhost:{9555 + index}"), "Topics")
            contains(read_url(f"http://localhost:{9404 + index}/metrics"), "milena_build_info")
        compose(file, "down")
        compose(file, "up", "--detach", "--wait")
        assert run("kcat", "-blocalhost:9092", "-Ceq", "-tletters").stdout == "dear Milena\n" * 3 * len(names)
        if len(names) > 1:
            compose(file, "exec", names[0], "milena", "topics", "create", "far", "--replica-assignment=2")
            stuck = compose(file, "exec", "-T", names[0], "timeout", "--signal=KILL", "10", "milena", "produce", "far", "-blocalhost:9092",
                            stdin="a\n", status=None)
            contains(stuck.stderr, "cannot connect to localhost:9093", "advertised.listeners")
        compose(file, "down", "--volumes")


SETUPS: dict[str, Callable[[Engine], None]] = {setup.__name__: setup for setup in (
    volumes, unused_volumes, users, health_checks, own_health_check, commands, start_up_scripts, zookeeper, addresses, bitnami_logins,
    bitnami_certificates, testcontainers, own_compose_files)}


def run_all(engine: Engine, names: Sequence[str]) -> None:
    for name in names:
        try:
            with check(SETUPS[name].__doc__ or name):
                SETUPS[name](engine)
        finally:
            engine.remove_all()
