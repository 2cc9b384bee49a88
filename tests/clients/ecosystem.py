"""Installs the ecosystem suites, which run programs built on Kafka's clients: stream processors, connectors and agents.

These suites are large and slow, so the runner installs and runs them only when they are named. `integrations` runs them all.
"""
import hashlib
import os
import pathlib
import subprocess
from collections.abc import Callable

import installs
from harness import CACHE, kafka, stores
from installs import Missing, build, needs, quiet

Suite = tuple[list[str], dict[str, str]]
Artifact = tuple[str, str, str]

SOURCES = installs.SUITES_DIR / "ecosystem"
LOG4J = kafka.log4j("INFO")
LOGGER = ("org.apache.logging.log4j", "log4j-slf4j-impl", "2.25.4")

MIRROR_MAKER = [("org.apache.kafka", "connect-mirror", "4.3.1"), ("org.apache.kafka", "connect-runtime", "4.3.1"), LOGGER]
FLINK = [*[("org.apache.flink", f"flink-{part}", "2.2.1") for part in ("clients", "streaming-java", "connector-base")],
         ("org.apache.flink", "flink-connector-kafka", "5.0.0-2.2"), LOGGER]
SPARK = [("org.apache.spark", f"spark-{part}_2.13", "4.3.0")
         for part in ("sql", "sql-kafka-0-10", "streaming", "streaming-kafka-0-10")]
ICEBERG = "1.12.0"
ICEBERG_S3 = ("org.apache.iceberg", "iceberg-aws-bundle", ICEBERG)
# Iceberg has no runtime for a newer Spark, and the Hadoop of this one does not run on Java 25.
ICEBERG_SPARK = [("org.apache.spark", "spark-sql_2.13", "4.1.4"), ("org.apache.iceberg", "iceberg-spark-runtime-4.1_2.13", ICEBERG), ICEBERG_S3,
                 *[("org.apache.hadoop", f"hadoop-client-{part}", "3.5.0") for part in ("api", "runtime")]]
ICEBERG_CATALOG = [*[("org.apache.iceberg", f"iceberg-{part}", ICEBERG) for part in ("api", "core", "aws")], ICEBERG_S3,
                   ("org.apache.iceberg", "iceberg-core", f"{ICEBERG}:tests"), ("org.eclipse.jetty.ee10", "jetty-ee10-servlet", "12.0.25"),
                   ("org.xerial", "sqlite-jdbc", "3.50.3.0")]
# Connect comes first, so that its version of the Kafka client is selected.
DEBEZIUM = [("org.apache.kafka", "connect-runtime", "4.4.0"), ("io.debezium", "debezium-connector-postgres", "3.7.1.Final"), LOGGER]
DEBEZIUM_MYSQL = [DEBEZIUM[0], ("io.debezium", "debezium-connector-mysql", DEBEZIUM[1][2]), LOGGER]
MYSQL = "9.3"
SPRING_KAFKA = [("org.springframework.kafka", "spring-kafka", "4.2.0"), LOGGER]
CHANGELOGS = ["quixstreams==3.28.2", "faust-streaming==0.15.6", "aiokafka==0.15.0"]
TELEGRAF = "1.37.2"
TELEGRAF_PLUGINS = "custom,inputs.kafka_consumer,outputs.kafka,inputs.file,outputs.file,parsers.influx,serializers.influx"
RSYSLOG_PACKAGES = ["rsyslog", "rsyslog-kafka", "libestr0", "libfastjson4", "librdkafka1"]


def jars(name: str, artifacts: list[Artifact]) -> str:
    """Fetch the artifacts with Maven and return their class path. Each list of artifacts has its own directory."""
    needs("java")
    try:
        return kafka.installed(f"{name}-{digest(repr(artifacts).encode())}", artifacts)
    except RuntimeError as error:
        raise Missing(str(error)) from None


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


def compiled(name: str, artifacts: list[Artifact], *shared: pathlib.Path) -> str:
    """Compile a suite's Java sources against the artifacts alone, without the broker's jars. Return the class path."""
    needs("javac")
    libraries = jars(name, artifacts)
    sources = [*sorted((SOURCES / name).glob("*.java")), *shared]
    classes = CACHE / "java" / f"{name}-{digest(libraries.encode() + b''.join(source.read_bytes() for source in sources))}"
    if not (classes / "complete").exists():
        classes.mkdir(parents=True, exist_ok=True)
        build(["javac", "-nowarn", "-proc:none", "-d", str(classes), "-cp", libraries, *map(str, sources)])
        (classes / "complete").touch()
    return f"{classes}:{libraries}"


def script(name: str, **environment: str) -> Suite:
    return [installs.python(), str(SOURCES / f"{name}.py")], {"LOG4J": LOG4J, **environment}


def java_script(name: str, classpath: str, **environment: str) -> Suite:
    """A suite that drives a Java program. Kafka's installation provides the logging configuration and the tools."""
    return script(name, PROGRAM_CLASSES=classpath, KAFKA_JARS=installs.jars_of_kafka(), **environment)


def stand_in(name: str, main: str, client_version: str) -> Suite:
    """A suite written in Java, against the client version that the imitated program bundles."""
    installs.jars_of_kafka()
    client = [("org.apache.kafka", "kafka-clients", client_version), LOGGER]
    classpath = compiled(name, client, installs.SUITES_DIR / "java" / "Checks.java")
    return ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Dlog4j2.configurationFile={LOG4J}",
            "-cp", classpath, main], {}


def mysql() -> str:
    """Install MySQL's server and client, and return the directory of their programs."""
    prefix = CACHE / f"mysql-{MYSQL}"
    if not (prefix / "bin/mysqld").exists():
        needs("micromamba")
        quiet(["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix), "--channel", "conda-forge",
               f"mysql-server={MYSQL}", f"mysql-client={MYSQL}"])
    return str(prefix / "bin")


def migration() -> Suite:
    (reader,), _ = installs.go("ecosystem/kafka-go-reader")()
    (_, suite), environment = java_script(
        "migration", compiled("spark", SPARK), STREAMS_CLASSES=installs.streams()[1]["STREAMS_CLASSES"], KAFKA_GO_READER=reader,
        FLINK_CLASSES=compiled("flink", FLINK), DEBEZIUM_CLASSES=jars("debezium-mysql", DEBEZIUM_MYSQL), MYSQL_BIN=mysql())
    return [installs.python_with_serializers(), suite], environment


def debezium() -> Suite:
    servers = sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    if not servers:
        raise Missing("needs PostgreSQL (Debian: apt-get install postgresql)")
    return java_script("debezium", jars("debezium", DEBEZIUM), POSTGRES_BIN=str(servers[-1].parent))


def tables() -> Suite:
    """Not one of `SUITES`, because it starts its own servers."""
    installs.minio()
    installs.jars_of_kafka()
    needs("node")
    stores.Azurite.installed()
    suite = installs.SUITES_DIR / "tables"
    classes = {"SPARK_CLASSES": compiled("iceberg-spark", ICEBERG_SPARK, suite / "spark/Statements.java"),
               "CATALOG_CLASSES": compiled("iceberg-catalog", ICEBERG_CATALOG, suite / "catalog/CatalogServer.java")}
    return [installs.python("tables-python", installs.TABLE_PACKAGES), str(suite)], classes


def changelogs() -> Suite:
    return [installs.python("changelogs", CHANGELOGS), str(SOURCES / "changelogs.py")], {"LOG4J": LOG4J}


def telegraf() -> Suite:
    """Compile Telegraf with only the plugins in use, and without optimization. It still takes several minutes."""
    home = CACHE / f"telegraf-{TELEGRAF}"
    if not (home / "telegraf").exists():
        needs("go")
        quiet(["go", "install", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-tags", TELEGRAF_PLUGINS,
               f"github.com/influxdata/telegraf/cmd/telegraf@v{TELEGRAF}"], cwd=CACHE,
              env={**os.environ, "GOMODCACHE": str(CACHE / "go/modules"), "GOCACHE": str(CACHE / "go/build"),
                   "GOFLAGS": "-modcacherw", "CGO_ENABLED": "0", "GOBIN": str(home)})
    return script("telegraf", TELEGRAF=str(home / "telegraf"))


def rsyslog() -> Suite:
    """Unpack Debian's packages. Installing them would start a system service."""
    home = CACHE / "rsyslog"
    if not (home / "complete").exists():
        needs("apt-get")
        home.mkdir(parents=True, exist_ok=True)
        try:
            quiet(["apt-get", "download", *RSYSLOG_PACKAGES], cwd=home)
        except subprocess.CalledProcessError:
            quiet(["apt-get", "update", "-qq"])
            quiet(["apt-get", "download", *RSYSLOG_PACKAGES], cwd=home)
        for package in home.glob("*.deb"):
            quiet(["dpkg-deb", "--extract", str(package), str(home)])
        (home / "complete").touch()
    return script("rsyslog", RSYSLOG_HOME=str(home))


def lag_monitor() -> Suite:
    (program,), _ = installs.go("ecosystem/lag-monitor")()
    return script("lag_monitor", LAG_MONITOR=program)


# In the order of the table in docs/reference/tested-integrations.md.
SUITES: dict[str, Callable[[], Suite]] = {
    "mirror-maker": lambda: java_script("mirror_maker", jars("mirror-maker", MIRROR_MAKER)),
    "migration": migration,
    "flink": lambda: java_script("flink", compiled("flink", FLINK)),
    "spark": lambda: java_script("spark", compiled("spark", SPARK)),
    "debezium": debezium,
    "spring-kafka": lambda: java_script("spring_kafka", compiled("spring-kafka", SPRING_KAFKA)),
    "changelogs": changelogs,
    "telegraf": telegraf,
    "rsyslog": rsyslog,
    "log-shipper": lambda: stand_in("log-shipper", "LogShipperSuite", "4.2.0"),
    "topic-browser": lambda: stand_in("topic-browser", "TopicBrowserSuite", "3.9.1"),
    "lag-monitor": lag_monitor,
}

# The programs run against default settings, apart from these.
OVERRIDES = {
    **dict.fromkeys(SUITES, ["group.initial.rebalance.delay.ms=0"]),
    "mirror-maker": ["group.initial.rebalance.delay.ms=0", *installs.OPEN_AUTHORIZER, "super.users=User:ANONYMOUS"],
    "log-shipper": [*installs.QUICK_GROUPS, "num.partitions=2"],
    **dict.fromkeys(["changelogs", "lag-monitor"], ["group.initial.rebalance.delay.ms=0", "milena.lag.interval.ms=1000"]),
}
