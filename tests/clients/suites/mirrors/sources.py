"""The clusters that the suite mirrors: older releases of Apache Kafka, and one with a listener for each kind of login."""
import base64
import http.server
import json
import pathlib
import threading
import time
from collections.abc import Sequence

import harness
from harness import kafka

SETTINGS = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
            "log.cleaner.dedupe.buffer.size=4194304"]
JVM = ["-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
PASSWORD = "a-secret-of-the-source"
LOGIN = "org.apache.kafka.common.security.{}LoginModule required {};"
harness.Kafka.jvm_options = JVM


class OldKafka(harness.Kafka):
    def __init__(self, version: str, overrides: Sequence[str] = ()) -> None:
        super().__init__(f"kafka-{version}", [*SETTINGS, *overrides])
        self.jars = kafka.installed(f"kafka-source-{version}", [("org.apache.kafka", "kafka_2.13", version)])

    def java(self, *arguments: object) -> list[object]:
        return ["java", *JVM, "-cp", self.jars, *arguments]

    def storage_tool(self, *arguments: str) -> str:  # type: ignore[override]
        return harness.run(*self.java("kafka.tools.StorageTool", *arguments)).stdout.strip()

    def command(self) -> Sequence[object]:
        return self.java("kafka.Kafka", self.config)


class KafkaWithZooKeeper(OldKafka):
    def prepare(self) -> None:
        address = f"127.0.0.1:{self.port + 1}"
        zookeeper = {"dataDir": self.directory / "zookeeper", "clientPortAddress": "127.0.0.1", "clientPort": self.port + 1,
                     "admin.enableServer": "false"}
        harness.brokers.write_properties(self.directory / "zoo.cfg", zookeeper)
        self.zookeeper = harness.Process("zookeeper", self.directory / "zookeeper.log")
        self.zookeeper.launch(self.java("org.apache.zookeeper.server.ZooKeeperServerMain", self.directory / "zoo.cfg"))
        self.config = self.directory / "server.properties"
        harness.brokers.write_properties(self.config, {
            "zookeeper.connect": address, "listeners": f"PLAINTEXT://{self.bootstrap}", "log.dirs": self.data_dir,
            "offsets.topic.replication.factor": 1, "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1,
            **dict(override.split("=", 1) for override in self.overrides)})

    def kill(self) -> None:
        super().kill()
        self.zookeeper.kill()


class TokenEndpoint(http.server.BaseHTTPRequestHandler):
    """Issues the unsigned tokens that Kafka accepts by default."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        now = int(time.time())
        parts = [{"alg": "none"}, {"sub": "reader", "iat": now - 5, "exp": now + 600}]
        token = ".".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts) + "."
        body = json.dumps({"access_token": token, "expires_in": 600}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def token_endpoint() -> str:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), TokenEndpoint)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}/token"


def certificate(name: str) -> str:
    """Create NAME.crt, NAME.key and NAME.p12, signed by the certificate `authority`. Return the path without a suffix."""
    signer = ["-CA", "authority.crt", "-CAkey", "authority.key", "-addext", "basicConstraints=CA:false"] if name != "authority" else []
    harness.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-days", "30", *signer,
                "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", f"{name}.key", "-out", f"{name}.crt")
    harness.run("openssl", "pkcs12", "-export", "-in", f"{name}.crt", "-inkey", f"{name}.key", "-passout", f"pass:{PASSWORD}",
                "-out", f"{name}.p12")
    return str(pathlib.Path(name).resolve())


class SecuredKafka(harness.Kafka):
    """Clients of the listeners REDPANDA and MSK are sent to the next port, which is for a proxy."""

    def __init__(self) -> None:
        super().__init__("secured")
        protocols = {"SSL": "SSL", "SASL": "SASL_SSL", "REDPANDA": "PLAINTEXT", "MSK": "PLAINTEXT"}
        self.ports = {name: harness.free_port() for name in protocols}
        self.advertised = {name: f"127.0.0.1:{port + (protocols[name] == 'PLAINTEXT')}" for name, port in self.ports.items()}
        own = f"PLAINTEXT://{self.bootstrap},CONTROLLER://{self.controller},"
        authority, broker = certificate("authority"), certificate("broker")
        self.trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": f"{authority}.crt"}
        settings = {
            "listeners": own + ",".join(f"{name}://127.0.0.1:{port}" for name, port in self.ports.items()),
            "advertised.listeners": own + ",".join(f"{name}://{address}" for name, address in self.advertised.items()),
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT," + ",".join(map(":".join, protocols.items())),
            "ssl.keystore.type": "PKCS12", "ssl.keystore.location": f"{broker}.p12", "ssl.keystore.password": PASSWORD, **self.trust,
            "listener.name.ssl.ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512,OAUTHBEARER", "connections.max.reauth.ms": 4000,
            "listener.name.sasl.plain.sasl.jaas.config": LOGIN.format("plain.Plain", f'user_reader="{PASSWORD}"'),
            "listener.name.sasl.scram-sha-512.sasl.jaas.config": LOGIN.format("scram.Scram", ""),
            "listener.name.sasl.oauthbearer.sasl.jaas.config": LOGIN.format("oauthbearer.OAuthBearer", 'unsecuredLoginStringClaim_sub="a"'),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
        self.overrides = [*SETTINGS, *(f"{key}={value}" for key, value in settings.items())]
