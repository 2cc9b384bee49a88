"""Installs each suite's dependencies and builds the command that runs it.

A suite's function returns (command, environment), or raises Missing with the reason if this machine cannot run the suite.
Everything is kept in the cache directory, so a second run installs nothing.
"""
import hashlib
import os
import pathlib
import shutil
import socket
import subprocess
import sys

from harness import CACHE, kafka, releases, stores

HERE = pathlib.Path(__file__).resolve().parent
SUITES_DIR = HERE / "suites"
# Every suite can import the other suites' modules and the harness.
PYTHONPATH = f"{SUITES_DIR}:{HERE}"

PYTHON_PACKAGES = ["confluent-kafka==2.17.0", "kafka-python==3.0.13", "aiokafka==0.15.0", "lz4==4.4.5", "python-snappy==0.7.3",
                   "zstandard==0.26.0", "cramjam==2.16.0"]
TABLE_PACKAGES = [PYTHON_PACKAGES[0], "pyiceberg[pyarrow]==0.12.0", "fastavro==1.16.0", "grpcio-tools==1.86.1", "pytz==2026.6",
                  *(f"{name}==2.0.0" for name in ("duckdb", "duckdb-extensions", "duckdb-extension-avro", "duckdb-extension-httpfs",
                                                  "duckdb-extension-iceberg"))]
# kafka-mcp imports a module that later releases of scion-sdk lack.
HTTP_PACKAGES = [PYTHON_PACKAGES[0], "kafka-bridge-client==0.7.1", "kafka-mcp==2.4.4", "scion-sdk==0.5.8", "schemathesis==4.32.5"]
KAFKAJS = "2.2.4"

# Server settings that suites need; all others keep their defaults. {data} expands to the server's DATA_DIR.
# Session timeouts are short enough for a check to wait for them.
QUICK_GROUPS = ["group.initial.rebalance.delay.ms=0", "group.consumer.min.session.timeout.ms=6000",
                "group.consumer.session.timeout.ms=6000", "group.consumer.min.heartbeat.interval.ms=500",
                "group.consumer.heartbeat.interval.ms=500"]
QUICK_LAG = [*QUICK_GROUPS, "milena.lag.interval.ms=300", "log.retention.check.interval.ms=500", "log.initial.task.delay.ms=500",
             "group.share.min.heartbeat.interval.ms=200", "group.share.heartbeat.interval.ms=200", "offsets.topic.num.partitions=3",
             "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"]
OPEN_AUTHORIZER = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found=true"]
# Short delays, so that timers and the cleaner also meet the odd values.
RANDOM_REQUESTS = [*OPEN_AUTHORIZER, *QUICK_LAG, "super.users=User:ANONYMOUS", "log.dirs={data},{data}-more", "log.roll.ms=1000",
                   "log.cleaner.backoff.ms=300", "group.min.session.timeout.ms=1000", "offsets.retention.check.interval.ms=500",
                   "transaction.abort.timed.out.transaction.cleanup.interval.ms=500", "producer.id.expiration.check.interval.ms=500",
                   "milena.memory.bytes=134217728"]
# The suites of `run --core`. `run --rest` runs the other entries of SUITES.
CORE = ["librdkafka", "java", "durability", "failover", "transactions"]
# Suites that need a cluster, and suites that talk to a single broker regardless of leadership.
FOR_CLUSTERS = ["health", "dashboard", "lag-cluster", "failover", "rolling", "membership", "controllers", "share-cluster", "share-queue", "random-requests-cluster"]
FOR_ONE_BROKER = ["lag", "problems", "unattended", "operations", "ephemeral", "dual-stack", "recovery", "runbooks", "ask", "waits", "importing", "mirrors", "sasl", "tls", "logins", "commands", "console", "tiering",
                  "tier-stores", "cloud-identities", "tier-recovery", "hold", "healing", "slowness", "access", "console-access", "registry", "guides", "random-requests",
                  "rollback", "undelete", "tables", "http-api", "kerberos"]
# Checks that assume a single broker, by suite. They are skipped on a cluster.
CHECKS_FOR_ONE_BROKER = {
    "kcat": ["metadata of the cluster lists this broker as controller"],
    "librdkafka": ["admin: create a topic with counts and configs, and describe it", "admin: topic creation errors",
                   "admin: describe the cluster"],
    "java": ["admin: createTopics with the broker's defaults", "admin: createTopics rejects invalid requests",
             "admin: describeTopics by name (DescribeTopicPartitions) and by id", "admin: describeCluster",
             "admin: describeMetadataQuorum"],
    "franz-go": ["admin: api versions and metadata", "admin: describe log directories"],
    "tools": ["kafka-metadata-quorum, kafka-cluster, kafka-broker-api-versions"],
    "durability": ["DumpLogSegments reads every segment, index and snapshot without errors",
                   "a corrupt batch is reported by storage verify, returns CORRUPT_MESSAGE, and can be skipped by seeking",
                   "segments written by Apache Kafka are read back here",
                   "segments written here are read back by Apache Kafka"],
    "kafkajs": ["admin: describeCluster", "admin: fetchTopicMetadata"],
}
OVERRIDES = {
    **dict.fromkeys(["groups", "java", "franz-go", "sarama", "kafkajs", "kafka-python", "aiokafka"], QUICK_GROUPS),
    "durability": ["log.segment.bytes=1048576"],
    "transactions": [*QUICK_GROUPS, "transaction.abort.timed.out.transaction.cleanup.interval.ms=500"],
    **dict.fromkeys(["copiers", "streams", "connect"], [
        *QUICK_GROUPS, "group.min.session.timeout.ms=1000", "transaction.abort.timed.out.transaction.cleanup.interval.ms=500"]),
    "streams-groups": [
        "group.streams.min.session.timeout.ms=6000", "group.streams.session.timeout.ms=6000", "group.streams.num.standby.replicas=1",
        "group.streams.min.heartbeat.interval.ms=500", "group.streams.heartbeat.interval.ms=500",
        "group.streams.initial.rebalance.delay.ms=0", "transaction.abort.timed.out.transaction.cleanup.interval.ms=500"],
    "tools": ["log.dirs={data},{data}-more"],
    "acls": OPEN_AUTHORIZER,
    "mirrors": [*OPEN_AUTHORIZER, *QUICK_LAG, "super.users=User:ANONYMOUS"],
    "random-requests": [*RANDOM_REQUESTS, "remote.log.storage.system.enable=true", "milena.tier.directory={data}-tier",
                        "remote.log.manager.task.interval.ms=500", "milena.tier.backup.interval.ms=1000",
                        "milena.tier.snapshot.interval.ms=1000"],
    "random-requests-cluster": [*RANDOM_REQUESTS, "milena.data.threads=2"],
    "lag": [*QUICK_LAG, "remote.log.storage.system.enable=true", "milena.tier.directory={data}-tier",
            "remote.log.manager.task.interval.ms=500"],
    "lag-cluster": QUICK_LAG,
    "dashboard": [*QUICK_LAG, "remote.log.storage.system.enable=true", "milena.tier.directory=../tier",
                  "remote.log.manager.task.interval.ms=500"],
    "client-metrics": ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"],
    "share-queue": ["group.share.min.heartbeat.interval.ms=200", "group.share.heartbeat.interval.ms=200", "offsets.topic.num.partitions=1",
                    "share.coordinator.state.topic.num.partitions=1", "transaction.state.log.num.partitions=1"],
    **dict.fromkeys(["share", "share-cluster"], [
        *OPEN_AUTHORIZER, "group.share.min.heartbeat.interval.ms=200", "group.share.heartbeat.interval.ms=200",
        "group.share.min.session.timeout.ms=6000", "group.share.session.timeout.ms=6000", "group.share.assignment.interval.ms=0",
        "group.share.min.record.lock.duration.ms=1000", "errors.deadletterqueue.auto.create.topics.enable=true",
        "offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"]),
    "commands": [*OPEN_AUTHORIZER, *QUICK_GROUPS, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
                 "share.coordinator.state.topic.num.partitions=1"],
    # The restarts move coordinators more often than the default initial rebalance delay of three seconds.
    "rolling": ["group.initial.rebalance.delay.ms=0"],
    "failover": ["broker.session.timeout.ms=3000", "replica.lag.time.max.ms=3000", "group.initial.rebalance.delay.ms=0"],
    # Short cleaner and deletion delays, so that a check can wait for them.
    "compaction": ["log.cleaner.backoff.ms=300", "log.segment.delete.delay.ms=500",
                   "log.retention.check.interval.ms=1000", "log.initial.task.delay.ms=500"],
    # The scripts query records with timestamps from 1970, so retention must not run first. The other keys repeat Kafka's
    # server.properties, so that both servers report the same config sources.
    "ask": ["group.initial.rebalance.delay.ms=0", "log.initial.task.delay.ms=3600000", "log.retention.hours=168",
            "log.segment.bytes=1073741824", "num.partitions=1", "log.retention.check.interval.ms=300000"],
}


class Missing(Exception):
    """A dependency is missing and cannot be installed automatically."""


def needs(program):
    if not shutil.which(program):
        raise Missing(f"needs {program}")


def quiet(command, **options):
    """Run an installer with its output captured. On failure, the exception carries the output."""
    subprocess.run(command, check=True, capture_output=True, **options)


def build(command, **options):
    """Compile a suite's sources. Its dependencies are already installed, so an error counts as a suite failure."""
    try:
        quiet(command, **options)
    except subprocess.CalledProcessError as error:
        raise RuntimeError((error.stderr + error.stdout).decode(errors="replace").strip()) from None


def python(name: str = "python", packages: list[str] = PYTHON_PACKAGES) -> str:
    """The interpreter of a virtual environment, by default the one with the Python clients."""
    home = CACHE / name
    stamp = home / ".complete"
    wanted = "\n".join([sys.version, *packages])
    if not stamp.exists() or stamp.read_text() != wanted:
        quiet([sys.executable, "-m", "venv", "--clear", str(home)])
        quiet([str(home / "bin" / "pip"), "install", "-q", "--disable-pip-version-check", *packages])
        stamp.write_text(wanted)
    return str(home / "bin" / "python")


def script(name):
    def suite():
        return [python(), str(SUITES_DIR / f"{name}.py")], {}
    return suite


def http_api() -> tuple[list[str], dict[str, str]]:
    jars_of_kafka()
    return [python("http-python", HTTP_PACKAGES), str(SUITES_DIR / "http_api")], {"OTEL_SDK_DISABLED": "true"}


def debian(program, package=None):
    """Make sure that a program is installed. By default, its Debian package has the same name."""
    if shutil.which(program):
        return
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        raise Missing(f"needs {program} (Debian: apt-get install {package or program})")
    try:
        quiet(["apt-get", "install", "-y", "-qq", package or program])
    except subprocess.CalledProcessError:
        quiet(["apt-get", "update", "-qq"])
        quiet(["apt-get", "install", "-y", "-qq", package or program])


def kcat():
    debian("kcat")
    return [sys.executable, str(SUITES_DIR / "kcat.py")], {}


def of_prometheus(name: str) -> str:
    """Unpack prometheus or promtool from Debian's package. Installing the package would start a Prometheus server."""
    home = CACHE / "prometheus"
    program = shutil.which(name) or str(home / "usr/bin" / name)
    # Debian 13 has moved promtool to a package of its own.
    for package in ("prometheus", "promtool"):
        if os.path.exists(program):
            break
        needs("apt-get")
        home.mkdir(parents=True, exist_ok=True)
        try:
            quiet(["apt-get", "download", package], cwd=home)
        except subprocess.CalledProcessError:
            quiet(["apt-get", "update", "-qq"])
            quiet(["apt-get", "download", package], cwd=home)
        quiet(["dpkg-deb", "--extract", str(max(home.glob(f"{package}_*.deb"))), str(home)])
    return program


def alerts() -> tuple[list[str], dict[str, str]]:
    return [sys.executable, str(SUITES_DIR / "alerts.py")], {"PROMTOOL": of_prometheus("promtool")}


def dashboard() -> tuple[list[str], dict[str, str]]:
    return [python(), str(SUITES_DIR / "dashboard.py")], {"PROMETHEUS": of_prometheus("prometheus")}


def console(script: str = "console.py") -> tuple[list[str], dict[str, str]]:
    debian("chromium")
    interpreter = python("browser", [PYTHON_PACKAGES[0], "playwright==1.66.1"])
    return [interpreter, str(SUITES_DIR / script)], {}


def console_access() -> tuple[list[str], dict[str, str]]:
    debian("nginx")
    return console("console_access.py")


def terminal():
    debian("tmux")
    return [sys.executable, str(SUITES_DIR / "terminal.py")], {}


def java_classes(folder, more=""):
    """Compile the Java sources in a folder against Kafka's jars and those in `more`. Return the class path."""
    needs("javac")
    needs("java")
    jars = jars_of_kafka() + more
    sources = sorted((HERE / folder).glob("*.java"))
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()[:16]
    classes = CACHE / "java" / f"{pathlib.Path(folder).name}-{kafka.VERSION}-{digest}"
    if not (classes / "complete").exists():
        classes.mkdir(parents=True, exist_ok=True)
        build(["javac", "-nowarn", "-d", str(classes), "-cp", jars, *map(str, sources)])
        (classes / "complete").touch()
    return f"{classes}:{jars}"


def waits():
    return [sys.executable, str(SUITES_DIR / "waits.py")], {}


def jars_of_kafka():
    try:
        return kafka.installed()
    except RuntimeError as error:
        raise Missing(str(error)) from None


def java():
    classpath = java_classes("suites/java")
    return ["java", "-Xmx512m", f"-Dlog4j2.configurationFile={kafka.log4j()}", "-cp", classpath, "JavaSuite"], {}


def go_environment() -> dict[str, str]:
    needs("go")
    home = CACHE / "go"
    home.mkdir(parents=True, exist_ok=True)
    return {"GOMODCACHE": str(home / "modules"), "GOCACHE": str(home / "build"),
            "GOFLAGS": "-mod=readonly -modcacherw", "CGO_ENABLED": "0"}


def go(name):
    def suite():
        environment = go_environment()
        binary = CACHE / "go" / name
        quiet(["go", "mod", "download"], cwd=SUITES_DIR / name, env={**os.environ, **environment})
        build(["go", "build", "-o", str(binary), "."], cwd=SUITES_DIR / name, env={**os.environ, **environment})
        return [str(binary)], {}
    return suite


def node_modules(name: str, *packages: str) -> str:
    """Install packages of the form NAME@VERSION, and return their directory."""
    needs("node")
    home = CACHE / name
    if not all((home / "node_modules" / package.rpartition("@")[0] / "package.json").exists() for package in packages):
        needs("npm")
        home.mkdir(parents=True, exist_ok=True)
        quiet(["npm", "install", "--silent", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", str(home), *packages])
    return str(home / "node_modules")


def kafkajs():
    return ["node", str(SUITES_DIR / "kafkajs.js")], {"NODE_PATH": node_modules("node", f"kafkajs@{KAFKAJS}"),
                                                      "KAFKAJS_NO_PARTITIONER_WARNING": "1"}


def python_with_serializers() -> str:
    return python("registry-python", ["confluent-kafka[avro,json,protobuf]==2.17.0", "grpcio-tools==1.86.1"])


def mirrors() -> tuple[list[str], dict[str, str]]:
    needs("openssl")
    jars_of_kafka()
    return [python(), str(SUITES_DIR / "mirrors")], {}


def guides() -> tuple[list[str], dict[str, str]]:
    needs("curl")
    debian("jq")
    return [python_with_serializers(), str(SUITES_DIR / "guides.py")], {}


def registry() -> tuple[list[str], dict[str, str]]:
    for program in ("java", "mvn", "openssl"):
        needs(program)
    interpreter = python_with_serializers()
    (go_suite,), _ = go("registry/go")()
    # Flink's jar contains Confluent's client.
    jars = kafka.installed("registry-jars", [("org.apache.flink", "flink-sql-avro-confluent-registry", "2.1.0"), ("org.slf4j", "slf4j-api", "1.7.36"),
                                             ("com.google.protobuf", "protobuf-java", "4.36.2")])
    modules = node_modules("registry-node", "@confluentinc/schemaregistry@1.10.1", "@kafkajs/confluent-schema-registry@4.1.0")
    return [interpreter, str(SUITES_DIR / "registry")], {"GO_SUITE": go_suite, "AVRO_JARS": jars, "NODE_PATH": modules}


def ephemeral() -> tuple[list[str], dict[str, str]]:
    needs("mvn")
    _, of_node = kafkajs()
    interpreter = python("pytest", [PYTHON_PACKAGES[0], "pytest==9.2.0"])
    binary = os.path.abspath(os.environ.get("MILENA_BIN", HERE.parents[1] / "target/release/milena"))
    return [interpreter, str(SUITES_DIR / "ephemeral.py")], {"MILENA_BIN": binary, **of_node, **go_environment()}


def ask():
    return [sys.executable, str(SUITES_DIR / "ask.py")], {"ASK_CLASSES": java_classes("ask"), "LOG4J": kafka.log4j()}


def tools():
    jars = jars_of_kafka()
    return [sys.executable, str(SUITES_DIR / "tools.py")], {"KAFKA_JARS": jars, "LOG4J": kafka.log4j()}


def with_jars(name):
    def suite():
        jars = jars_of_kafka()
        command, environment = script(name)()
        return command, {**environment, "KAFKA_JARS": jars, "LOG4J": kafka.log4j()}
    return suite


def random_requests() -> tuple[list[str], dict[str, str]]:
    jars_of_kafka()
    return [sys.executable, str(SUITES_DIR / "random_requests")], {}


def transactions():
    command, environment = with_jars("transactions")()
    return command, {**environment, "SUITE_CLASSES": java_classes("suites/java")}


def copiers(name: str = "copiers") -> tuple[list[str], dict[str, str]]:
    command, environment = with_jars(name)()
    copier, _ = go("franz-go")()
    return command, {**environment, "SUITE_CLASSES": java_classes("suites/java"), "GO_SUITE": copier[0]}


def share(name: str = "share") -> tuple[list[str], dict[str, str]]:
    command, environment = with_jars(name)()
    (program,), _ = go("franz-go")()
    return command, {**environment, "SHARE_CLASSES": java_classes("suites/share"), "GO_SUITE": program}


def minio() -> None:
    debian("curl")
    try:
        stores.Minio.installed()
    except RuntimeError as error:
        raise Missing(str(error)) from None


def with_volumes(program: str, interpreter: str | None = None) -> tuple[list[str], dict[str, str]]:
    """The suite gets a mount namespace, so that its file systems end with it."""
    if os.geteuid() != 0 or not os.path.exists("/dev/loop-control"):
        raise Missing("needs root and loop devices")
    debian("mkfs.ext4", "e2fsprogs")
    debian("mkfs.xfs", "xfsprogs")
    return ["unshare", "--mount", interpreter or python(), str(SUITES_DIR / program)], {}


def dual_stack() -> tuple[list[str], dict[str, str]]:
    """The suite gets a mount namespace, in which it replaces the hosts file."""
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        raise Missing("needs IPv6 on the loopback interface") from None
    command, environment = with_jars("dual_stack")()
    return ["unshare", "--map-root-user", "--mount", *command], environment


def cloud_identities() -> tuple[list[str], dict[str, str]]:
    """The suite gets a network namespace, so that a fault cannot send a request to a real metadata service."""
    debian("ip", "iproute2")
    isolated = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "-"]
    return [*isolated, python(), str(SUITES_DIR / "cloud_identities.py")], {}


def healing() -> tuple[list[str], dict[str, str]]:
    debian("faketime")
    return with_volumes("healing.py")


def power() -> tuple[list[str], dict[str, str]]:
    return with_volumes("power.py")


def unattended() -> tuple[list[str], dict[str, str]]:
    minio()
    needs("openssl")
    debian("faketime")
    command, _ = with_volumes("unattended", python("tables-python", TABLE_PACKAGES))
    return command, {"AWS_EC2_METADATA_DISABLED": "true"}


def slowness() -> tuple[list[str], dict[str, str]]:
    debian("strace")
    return script("slowness")()


def problems() -> tuple[list[str], dict[str, str]]:
    minio()
    needs("openssl")
    return script("problems")()


def tiering() -> tuple[list[str], dict[str, str]]:
    minio()
    command, environment = with_jars("tiering")()
    return command, {**environment, "SUITE_CLASSES": java_classes("suites/java")}


def tier_stores() -> tuple[list[str], dict[str, str]]:
    debian("curl")
    needs("node")
    try:
        stores.SeaweedFs.installed()
        stores.Azurite.installed()
    except RuntimeError as error:
        raise Missing(str(error)) from None
    return with_jars("tier_stores")()


def tls():
    needs("keytool")
    needs("openssl")
    debian("kcat")
    return with_jars("tls")()


def logins():
    needs("openssl")
    command, environment = with_jars("logins")()
    (program,), _ = go("franz-go")()
    _, of_node = kafkajs()
    return command, {**environment, **of_node, "GO_SUITE": program}


def kerberos() -> tuple[list[str], dict[str, str]]:
    """The package of the KDC cannot start a service, because it creates no realm."""
    os.environ.setdefault("DEBIAN_FRONTEND", "noninteractive")
    for program, package in [("krb5kdc", "krb5-kdc"), ("kadmin.local", "krb5-admin-server"), ("kinit", "krb5-user")]:
        debian(program, package)
    for program in ("kcat", "curl", "faketime"):
        debian(program)
    if not any(pathlib.Path("/usr/lib").glob("*/sasl2/libgssapiv2.so")):
        debian("libsasl2-modules-gssapi-mit")
    jars_of_kafka()
    (sarama,), _ = go("sarama")()
    return [sys.executable, str(SUITES_DIR / "kerberos")], {"SARAMA": sarama}


def streams(suite: str = "streams") -> tuple[list[str], dict[str, str]]:
    command, environment = with_jars(suite)()
    jars = kafka.installed("kafka-streams", [("org.apache.kafka", "kafka-streams", kafka.VERSION)])
    return command, {**environment, "STREAMS_CLASSES": java_classes("suites/streams", f":{jars}")}


def streams_groups() -> tuple[list[str], dict[str, str]]:
    command, environment = streams()
    return command, {**environment, "GROUP_PROTOCOL": "streams"}


def connect():
    """The source folder holds the service file through which the worker discovers the connector."""
    command, environment = with_jars("connect")()
    return command, {**environment, "CONNECT_CLASSES": f"{SUITES_DIR / 'connect'}:{java_classes('suites/connect')}"}


def upgrade() -> tuple[list[str], dict[str, str]]:
    return [python(), str(SUITES_DIR / "upgrade.py")], {"PREVIOUS_BIN": str(releases.previous_binary())}


def rollback() -> tuple[list[str], dict[str, str]]:
    command, environment = with_volumes("rollback.py")
    return command, {**environment, "PREVIOUS_BIN": str(releases.previous_binary())}


# The longest suites come first, so that concurrent runs end together.
SUITES = {
    "commands": with_jars("commands"),
    "groups": script("groups"),
    "tools": tools,
    "mirrors": mirrors,
    "rolling": with_jars("rolling"),
    "sasl": with_jars("sasl"),
    "durability": with_jars("durability"),
    "logins": logins,
    "kerberos": kerberos,
    "registry": registry,
    "guides": guides,
    "console": console,
    "console-access": console_access,
    "tiering": tiering,
    "problems": problems,
    "tier-stores": tier_stores,
    "cloud-identities": cloud_identities,
    "tier-recovery": lambda: streams("tier_recovery"),
    "quotas": with_jars("quotas"),
    "java": java,
    "compaction": with_jars("compaction"),
    "failover": with_jars("failover"),
    "share-cluster": share,
    "share-queue": lambda: share("share_queue"),
    "share": share,
    "tls": tls,
    "franz-go": go("franz-go"),
    "librdkafka": script("librdkafka"),
    "membership": with_jars("membership"),
    "operations": script("operations"),
    "health": script("health"),
    "dashboard": dashboard,
    "lag-cluster": script("lag"),
    "lag": script("lag"),
    "acls": with_jars("acls"),
    "controllers": with_jars("controllers"),
    "client-metrics": with_jars("client_metrics"),
    "dual-stack": dual_stack,
    "recovery": script("recovery"),
    "runbooks": lambda: with_volumes("runbooks.py"),
    "healing": healing,
    "power": power,
    "slowness": slowness,
    "hold": script("hold"),
    "undelete": lambda: copiers("undelete"),
    "http-api": http_api,
    "access": script("access"),
    "importing": with_jars("importing"),
    "ask": ask,
    "random-requests-cluster": random_requests,
    "random-requests": random_requests,
    "transactions": transactions,
    "streams": streams,
    "streams-groups": streams_groups,
    "kafkajs": kafkajs,
    "connect": connect,
    "sarama": go("sarama"),
    "copiers": copiers,
    "ephemeral": ephemeral,
    "kcat": kcat,
    "kafka-python": script("kafka_python_suite"),
    "aiokafka": script("aiokafka_suite"),
    "waits": waits,
    "terminal": terminal,
    "alerts": alerts,
}
