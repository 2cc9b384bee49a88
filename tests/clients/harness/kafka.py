"""Apache Kafka's Maven artifacts and default properties. Kafka is the reference of the suites and the peer of the benchmarks."""
import os
import shutil
import subprocess
from collections.abc import Sequence

from .paths import CACHE

VERSION = os.environ.get("KAFKA_VERSION", "4.4.0")

POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>clients</groupId><artifactId>kafka</artifactId><version>1</version>
  <dependencies>{dependencies}
  </dependencies>
</project>
"""
DEPENDENCY = """
    <dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version><classifier>{}</classifier></dependency>"""
BROKER = [("org.apache.kafka", "kafka_2.13", VERSION), ("org.apache.kafka", "kafka-tools", VERSION),
          ("org.apache.logging.log4j", "log4j-slf4j-impl", "2.25.4")]

LOG4J = """<Configuration status="ERROR">
  <Appenders><Console name="out" target="SYSTEM_ERR"><PatternLayout pattern="[%d] %p %m (%c)%n"/></Console></Appenders>
  <Loggers><Root level="{level}"><AppenderRef ref="out"/></Root></Loggers>
</Configuration>
"""

# The values of config/server.properties in the 4.4 distribution, so that the reference matches a default installation.
PROPERTIES = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "controller.quorum.bootstrap.servers": "127.0.0.1:{controller}",
    "listeners": "PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
    "inter.broker.listener.name": "PLAINTEXT",
    "advertised.listeners": "PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map":
        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
    "num.network.threads": "3",
    "num.io.threads": "8",
    "socket.send.buffer.bytes": "102400",
    "socket.receive.buffer.bytes": "102400",
    "socket.request.max.bytes": "104857600",
    "log.dirs": "{data}",
    "num.partitions": "1",
    "num.recovery.threads.per.data.dir": "1",
    "offsets.topic.replication.factor": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "log.retention.hours": "168",
    "log.segment.bytes": "1073741824",
    "log.retention.check.interval.ms": "300000",
}


def installed(name: str = "kafka", artifacts: Sequence[tuple[str, str, str]] = BROKER) -> str:
    """Return the class path (a directory wildcard) of the given artifacts, fetching them on first use.

    A version can end with a classifier, as in `1.0:tests`.
    """
    home = CACHE / f"{name}-{VERSION}"
    jars = home / "jars"
    if not (home / "complete").exists():
        if not shutil.which("mvn"):
            raise RuntimeError("needs mvn to fetch Kafka's jars")
        home.mkdir(parents=True, exist_ok=True)
        dependencies = "".join(DEPENDENCY.format(group, artifact, *version.partition(":")[::2]) for group, artifact, version in artifacts)
        (home / "pom.xml").write_text(POM.format(dependencies=dependencies))
        subprocess.run(
            ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={jars}"],
            cwd=home, check=True, capture_output=True)
        for level in ("INFO", "ERROR"):
            (home / f"log4j2-{level}.xml").write_text(LOG4J.format(level=level))
        (home / "complete").touch()
    return f"{jars}/*"


def log4j(level: str = "ERROR") -> str:
    """Return the path of the logging configuration for INFO or ERROR."""
    return str(CACHE / f"kafka-{VERSION}" / f"log4j2-{level}.xml")


def java(class_name: str, *arguments: str, level: str = "ERROR", options: Sequence[str] = ()) -> list[str]:
    """Return the command line that runs a class from Kafka's jars, with these JVM options."""
    return ["java", *options, f"-Dlog4j2.configurationFile={log4j(level)}", "-cp", installed(), class_name, *arguments]
