#!/usr/bin/env python3
"""Measures TLS handshakes and the memory of an idle TLS connection, for Milena and Apache Kafka.

    benches/versus/tls.py [--rounds 5] [--warm 15] [--server milena|kafka]

Each handshake is a full one of TLS 1.3 with a P-256 key, followed by one request. The rate is the median of the rounds.
The steady workload `tls` measures the cost per record.
"""
import argparse
import pathlib
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
import brokers  # noqa: E402
import harness  # noqa: E402

CONNECTIONS = 500


def certificate(directory, key_type=("ec", "-pkeyopt", "ec_paramgen_curve:prime256v1")):
    """Create a key and a self-signed certificate in one file, which clients trust directly."""
    both = directory / "broker.pem"
    key, chain = directory / "key.pem", directory / "certificate.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", *key_type, "-nodes", "-days", "2",
                    "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(chain)],
                   check=True, capture_output=True)
    both.write_text(key.read_text() + chain.read_text())
    return both, chain


def start(kind, directory, keystore, overrides=()):
    """Start a server with an additional TLS listener, and return it with that listener's address."""
    server = brokers.broker(kind, directory / kind, overrides)
    protected = f"127.0.0.1:{harness.free_port()}"
    listeners = f"PLAINTEXT://{server.bootstrap},SSL://{protected}"
    if kind == "kafka":
        listeners += f",CONTROLLER://{server.controller}"
        server.overrides += ["ssl.keystore.type=PEM", f"advertised.listeners={listeners}"]
    server.overrides += [f"listeners={listeners}", f"ssl.keystore.location={keystore}"]
    server.start()
    return server, protected


def handshakes(server, address, chain):
    """Return handshakes per second and core, and the server's memory growth in KiB per idle connection."""
    context, connections = ssl.create_default_context(cafile=chain), []
    # Otherwise the system configuration picks the curve, and P-384 costs several times as much.
    context.set_ecdh_curve("prime256v1")
    cpu, resident = server.cpu_ns(), server.resident_kib()
    for _ in range(CONNECTIONS):
        connections.append(context.wrap_socket(socket.create_connection(address.split(":"), 30), server_hostname="127.0.0.1"))
        connections[-1].sendall(harness.API_VERSIONS)
        connections[-1].recv(1 << 16)
    found = CONNECTIONS * 1e9 / (server.cpu_ns() - cpu), (server.resident_kib() - resident) / CONNECTIONS
    for connection in connections:
        connection.close()
    return found


def measure(server, protected, chain, asked, warm):
    # Measure this first, before other loads leave free memory that the connections could reuse.
    _, idle = handshakes(server, protected, chain)
    until = time.monotonic() + warm
    while time.monotonic() < until:
        handshakes(server, protected, chain)
    rates = [handshakes(server, protected, chain)[0] for _ in range(asked.rounds)]
    return {"handshakes per second and core": statistics.median(rates), "KiB per idle connection": idle}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--warm", type=int, default=15, help="seconds of JVM warm-up before measuring")
    parser.add_argument("--server", choices=brokers.KINDS)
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
