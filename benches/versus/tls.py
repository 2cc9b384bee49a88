#!/usr/bin/env python3
"""Measures the broker's CPU per record with and without TLS, for Milena and Apache Kafka.

    benches/versus/tls.py [--rounds 5] [--records 300000] [--warm 15] [--server milena|kafka]

librdkafka writes 1 KiB records in 16 KiB batches and reads them back, over TLS 1.3 with AES-GCM and a P-256 key. It passes
each record to TLS and the socket separately; Kafka's Java producer, which writes the same data, passes whole requests. Each
handshake is a full one, followed by one request. Figures are the median of the rounds.
"""
import argparse
import pathlib
import socket
import ssl
import statistics
import struct
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import brokers  # noqa: E402
import driving  # noqa: E402
import installs  # noqa: E402

HERE = pathlib.Path(__file__).resolve().parent
RECORD_BYTES, BATCH_BYTES = 1024, 16_384
CONNECTIONS = 500
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)


def certificate(directory):
    """Create a key and a self-signed certificate in one file, which clients trust directly."""
    both = directory / "broker.pem"
    key, chain = directory / "key.pem", directory / "certificate.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2",
                    "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(chain)],
                   check=True, capture_output=True)
    both.write_text(key.read_text() + chain.read_text())
    return both, chain


def start(kind, directory, keystore, overrides=()):
    """Start a server with an additional TLS listener, and return it with that listener's address."""
    server = brokers.BROKERS[kind](directory / kind, overrides)
    protected = f"127.0.0.1:{server.port + 2}"
    listeners = f"PLAINTEXT://{server.address},SSL://{protected}"
    if kind == "kafka":
        listeners += f",CONTROLLER://127.0.0.1:{server.port + 1}"
        server.overrides += ["ssl.keystore.type=PEM", f"advertised.listeners={listeners}"]
    server.overrides += [f"listeners={listeners}", f"ssl.keystore.location={keystore}"]
    try:
        server.start()
    except BaseException:
        server.discard()
        raise
    return server, protected


def per_record(server, address, records, **tls):
    """Measure CPU microseconds per record produced and per record fetched."""
    topic, mib = f"records-{time.monotonic_ns()}", records * RECORD_BYTES >> 20

    def librdkafka(load, touch_mib=0, **options):
        options = {"addr": address, "topic": topic, "records": records, **options, **tls}
        command = [installs.python(), str(HERE / "librdkafka.py"), load, *driving.words(options)]
        return driving.call(command, server, touch_mib=touch_mib)["cpu_ns"]

    def java():
        way = ["security.protocol=SSL", "ssl.truststore.type=PEM", f"ssl.truststore.location={tls['ca']}"] if tls else []
        options = f"--bootstrap-server {address} --topic {topic} --num-records {records} --record-size {RECORD_BYTES} --throughput -1"
        driving.touch_memory(2 * mib)
        before = server.cpu_ns()
        subprocess.run(brokers.kafka.java("org.apache.kafka.tools.ProducerPerformance", *options.split(), "--command-property", "acks=all", *way),
                       check=True, capture_output=True, timeout=180)
        return server.cpu_ns() - before

    used = {"produce, librdkafka": librdkafka("produce", 2 * mib, record_bytes=RECORD_BYTES, batch_bytes=BATCH_BYTES),
            "fetch, librdkafka": librdkafka("consume"), "produce, Java": java()}
    subprocess.run([brokers.Milena.binary(), "topics", "--bootstrap-server", server.address, "--delete", "--topic", topic], check=True)
    return {f"{name}{', TLS' if tls else ''}: µs of CPU per record": ns / records / 1e3 for name, ns in used.items()}


def handshakes(server, address, chain):
    """Return handshakes per second and core, and the server's memory growth in KiB per idle connection."""
    context, connections = ssl.create_default_context(cafile=chain), []
    # Otherwise the system configuration picks the curve, and P-384 costs several times as much.
    context.set_ecdh_curve("prime256v1")
    cpu, resident = server.cpu_ns(), server.resident_kib()
    for _ in range(CONNECTIONS):
        connections.append(context.wrap_socket(socket.create_connection(address.split(":"), 30), server_hostname="127.0.0.1"))
        connections[-1].sendall(API_VERSIONS)
        connections[-1].recv(1 << 16)
    found = CONNECTIONS * 1e9 / (server.cpu_ns() - cpu), (server.resident_kib() - resident) / CONNECTIONS
    for connection in connections:
        connection.close()
    return found


def measure(server, protected, chain, asked, warm):
    def one_round():
        return {**per_record(server, server.address, asked.records), **per_record(server, protected, asked.records, ca=chain),
                "handshakes per second and core": handshakes(server, protected, chain)[0]}

    # Measure this first, before other loads leave free memory that the connections could reuse.
    _, idle = handshakes(server, protected, chain)
    until = time.monotonic() + warm
    while time.monotonic() < until:
        one_round()
    rounds = [one_round() for _ in range(asked.rounds)]
    return {**{name: statistics.median(one[name] for one in rounds) for name in rounds[0]}, "KiB per idle connection": idle}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--records", type=int, default=300_000)
    parser.add_argument("--warm", type=int, default=15, help="seconds of JVM warm-up before measuring")
    parser.add_argument("--server", choices=sorted(brokers.BROKERS))
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="milena-tls-") as directory:
        directory = pathlib.Path(directory)
        keystore, chain = certificate(directory)
        for kind in [asked.server] if asked.server else ["milena", "kafka"]:
            server, protected = start(kind, directory, keystore)
            try:
                for name, value in measure(server, protected, chain, asked, asked.warm if kind == "kafka" else 0).items():
                    print(f"{kind:8}{name:50}{value:10.2f}", flush=True)
            finally:
                server.discard()


if __name__ == "__main__":
    main()
