"""Mutual TLS between clients, brokers and controllers of a three-broker cluster, tested with third-party clients.

The suite starts its own cluster. One node has a PKCS #12 keystore and one a JKS keystore, both written by Java's keytool;
the third has a PEM file written by openssl.
"""
import functools
import os
import pathlib
import socket
import ssl
import time

import harness
from checks import check, equal, finish, has, true

PASSWORD = "secret"
HERE = pathlib.Path.cwd() / "tls"
HERE.mkdir(exist_ok=True)


def run(*command: object, stdin: str | None = None, status: int = 0, seconds: int = 60) -> str:
    return harness.run(*command, stdin=stdin, status=status, seconds=seconds).text


def keytool(*arguments):
    return run("keytool", "-J-XX:TieredStopAtLevel=1", *arguments, "-storepass", PASSWORD)


def signed(name, kind="PKCS12", authority="ca"):
    """Create a keystore with a CA-signed key, following the steps in Kafka's documentation."""
    store = HERE / f"{name}.{'jks' if kind == 'JKS' else 'p12'}"
    common = ["-keystore", store, "-alias", name]
    keytool("-genkeypair", *common, "-storetype", kind, "-keyalg", "RSA", "-dname", f"CN={name},OU=letters,O=Milena", "-validity", "30",
            "-ext", "san=dns:localhost,ip:127.0.0.1")
    request, chain = HERE / f"{name}.csr", HERE / f"{name}.crt"
    keytool("-certreq", *common, "-file", request)
    keytool("-gencert", "-keystore", HERE / f"{authority}.p12", "-alias", authority, "-infile", request, "-outfile", chain, "-rfc",
            "-validity", "30", "-ext", "san=dns:localhost,ip:127.0.0.1")
    keytool("-importcert", "-noprompt", "-keystore", store, "-alias", authority, "-file", HERE / f"{authority}.crt")
    keytool("-importcert", "-noprompt", *common, "-file", chain)
    return store


def new_authority(name):
    common = ["-keystore", HERE / f"{name}.p12", "-alias", name]
    keytool("-genkeypair", *common, "-storetype", "PKCS12", "-keyalg", "EC", "-dname", f"CN={name}", "-validity", "30", "-ext", "bc:c",
            "-ext", "ku=keyCertSign")
    (HERE / f"{name}.crt").write_text(keytool("-exportcert", "-rfc", *common).split("\n\n")[0])
    keytool("-importcert", "-noprompt", "-keystore", HERE / f"{name}-trust.jks", "-storetype", "JKS", "-alias", name, "-file", HERE / f"{name}.crt")


def as_pem(store):
    """Export a keystore's key and certificates as one combined PEM file and as two separate files."""
    both = store.with_suffix(".pem")
    run("openssl", "pkcs12", "-in", store, "-passin", f"pass:{PASSWORD}", "-nodes", "-out", both)
    text = both.read_text()
    key = text[text.index("-----BEGIN PRIVATE"):text.index("-----END PRIVATE")] + "-----END PRIVATE KEY-----\n"
    certificates = "".join(f"-----BEGIN CERT{part.split('-----END')[0]}-----END CERTIFICATE-----\n" for part in text.split("-----BEGIN CERT")[1:])
    store.with_suffix(".key").write_text(key)
    store.with_suffix(".crt").write_text(certificates)
    both.write_text(key + certificates)
    return both


def start_cluster():
    stores = [signed("broker-1"), signed("broker-2", "JKS"), as_pem(signed("broker-3"))]
    kinds = [("PKCS12", "ca.p12"), ("JKS", "ca-trust.jks"), ("PEM", "ca.crt")]
    nodes = [harness.Milena(HERE.parent / f"node-{number}") for number in (1, 2, 3)]
    voters = ",".join(f"{number}@localhost:{node.port + 1}" for number, node in enumerate(nodes, 1))
    for number, (node, store, (kind, trusted)) in enumerate(zip(nodes, stores, kinds), 1):
        node.overrides += [
            f"node.id={number}", f"listeners=SSL://localhost:{node.port},CONTROLLER://localhost:{node.port + 1}",
            "listener.security.protocol.map=SSL:SSL,CONTROLLER:SSL", "security.inter.broker.protocol=SSL",
            f"controller.quorum.voters={voters}", "default.replication.factor=3", "min.insync.replicas=2",
            "ssl.client.auth=required", f"ssl.keystore.type={kind}", f"ssl.keystore.location={store}",
            f"ssl.truststore.type={kind}", f"ssl.truststore.location={HERE / trusted}",
            *([f"ssl.keystore.password={PASSWORD}", f"ssl.truststore.password={PASSWORD}"] if kind != "PEM" else [])]
        node.start()
    return nodes


def certificate_at(port, authority):
    """Return the serial number of the certificate presented on the port."""
    context = ssl.create_default_context(cafile=HERE / f"{authority}.crt")
    context.load_cert_chain(HERE / "alice.pem")
    with socket.create_connection(("localhost", port), 10) as plain, context.wrap_socket(plain, server_hostname="localhost") as connection:
        return connection.getpeercert()["serialNumber"]


wait_until = functools.partial(harness.wait_until, seconds=60, every=0.1)


new_authority("ca")
alice = signed("alice")
as_pem(alice)
nodes = start_cluster()
BROKERS = ",".join(f"localhost:{node.port}" for node in nodes)
LIBRDKAFKA = {"bootstrap.servers": BROKERS, "security.protocol": "ssl", "ssl.ca.location": str(HERE / "ca.crt"),
              "ssl.keystore.location": str(alice), "ssl.keystore.password": PASSWORD}
config = HERE / "client.properties"
config.write_text(f"security.protocol=SSL\nssl.keystore.location={alice}\nssl.keystore.password={PASSWORD}\n"
                  f"ssl.truststore.location={HERE / 'ca-trust.jks'}\nssl.truststore.password={PASSWORD}\n")


def milena(*arguments, bootstrap=BROKERS, config=config, **options):
    way = ["--command-config", config] if config else []
    return run(harness.milena_binary(), *arguments, "--bootstrap-server", bootstrap, *way, **options)


def in_sync():
    return not milena("topics", "--describe", "--under-replicated-partitions").strip()


def brokers():
    return milena("broker-api-versions").count("(id: ")


try:
    with check("the command line writes and reads a topic that three nodes replicate"):
        wait_until("each node is a broker of the cluster", lambda: brokers() == 3)
        milena("topics", "--create", "--topic", "letters", "--partitions", "3")
        milena("produce", "--topic", "letters", stdin="dear Milena\n")
        text = milena("consume", "--topic", "letters", "--from-beginning", "--max-messages", "1")
        true("dear Milena" in text, text)
        wait_until("all replicas are in sync", in_sync)

    with check("librdkafka writes and reads 20,000 records with a keytool keystore"):
        from confluent_kafka import Consumer, Producer
        producer = Producer({**LIBRDKAFKA, "enable.idempotence": True, "linger.ms": 5})
        for number in range(20_000):
            while True:
                try:
                    producer.produce("many", f"{number}".encode() * 40)
                    break
                except BufferError:
                    producer.poll(0.1)
        equal(producer.flush(60), 0, "records that were not written")
        consumer = Consumer({**LIBRDKAFKA, "group.id": "readers", "auto.offset.reset": "earliest"})
        consumer.subscribe(["many"])
        found, deadline = 0, time.monotonic() + 60
        while found < 20_000 and time.monotonic() < deadline:
            found += sum(message.error() is None for message in consumer.consume(1000, 1))
        consumer.close()
        equal(found, 20_000, "records")

    with check("kcat reads over TLS with a certificate in PEM"):
        text = run("kcat", "-b", BROKERS, "-C", "-t", "letters", "-e", "-q", "-X", "security.protocol=ssl", "-X", f"ssl.ca.location={HERE / 'ca.crt'}",
                   "-X", f"ssl.certificate.location={HERE / 'alice.crt'}", "-X", f"ssl.key.location={HERE / 'alice.key'}")
        true("dear Milena" in text, text)

    with check("kafka-python writes and reads"):
        from kafka import KafkaConsumer, KafkaProducer
        options = {"bootstrap_servers": BROKERS.split(","), "security_protocol": "SSL", "ssl_cafile": str(HERE / "ca.crt"),
                   "ssl_certfile": str(HERE / "alice.crt"), "ssl_keyfile": str(HERE / "alice.key")}
        writer = KafkaProducer(**options)
        writer.send("letters", b"from Python").get(30)
        writer.close()
        reader = KafkaConsumer("letters", auto_offset_reset="earliest", consumer_timeout_ms=10_000, **options)
        true(any(record.value == b"from Python" for record in reader), "the record was not read back")
        reader.close()

    if "KAFKA_JARS" in os.environ:
        from kafka_tools import TOOLS, tool
        with check("Kafka's own producer, consumer and tools work"):
            java = {"bootstrap": BROKERS, "seconds": 120}
            tool(TOOLS + "ConsoleProducer", "--topic", "letters", "--command-config", str(config), stdin="from Java\n", **java)
            text = tool(TOOLS + "consumer.ConsoleConsumer", "--topic", "letters", "--from-beginning", "--max-messages", "3", "--timeout-ms", "60000",
                        "--command-config", str(config), **java)
            has(text, "dear Milena", "from Python", "from Java")

        with check("kafka-configs replaces a broker's certificate, and connections stay open"):
            before = certificate_at(nodes[0].port, "ca")
            replaced = signed("broker-1-next")
            true(producer.list_topics(timeout=10).topics, "topics")
            key = "listener.name.ssl.ssl.keystore.location"
            alter = ["--entity-type", "brokers", "--entity-name", "1", "--alter", "--command-config", str(config), "--add-config"]
            has(tool(TOOLS + "ConfigCommand", *alter, f"{key}={HERE / 'nothing.p12'}", status=1, **java), "No such file")
            has(tool(TOOLS + "ConfigCommand", *alter, f"{key}={replaced}", status=1, **java), "ssl.allow.dn.changes")
            tool(TOOLS + "ConfigCommand", *alter, f"{key}={replaced},listener.name.ssl.ssl.allow.dn.changes=true", **java)
            wait_until("a new certificate is presented", lambda: certificate_at(nodes[0].port, "ca") != before)
            producer.produce("many", b"still connected")
            equal(producer.flush(30), 0, "records that were not written")

    with check("a changed keystore file is reloaded"):
        before = certificate_at(nodes[2].port, "ca")
        (HERE / "broker-3.p12").unlink()
        as_pem(signed("broker-3"))
        wait_until("a new certificate is presented", lambda: certificate_at(nodes[2].port, "ca") != before)

    with check("a client without a certificate or without TLS is rejected, and the log names the cause"):
        alone = f"localhost:{nodes[0].port}"
        milena("topics", "--list", bootstrap=alone, config=None, status=2)
        without = HERE / "without.properties"
        without.write_text("".join(f"{line}\n" for line in config.read_text().splitlines() if "keystore" not in line))
        milena("topics", "--list", bootstrap=alone, config=without, status=2)
        log = nodes[0].log.read_text()
        true("set security.protocol=SSL on the client" in log, log[-600:])
        true("the client presented no certificate" in log, log[-600:])

    with check("a killed broker rejoins the ISR"):
        nodes[1].kill()
        producer.produce("many", b"while one is away")
        equal(producer.flush(60), 0, "records that were not written")
        nodes[1].start()
        wait_until("all replicas are in sync", in_sync)
finally:
    for node in nodes:
        node.stop()
finish()
