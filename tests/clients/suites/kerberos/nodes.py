"""Three nodes that use only Kerberos, with a JAAS file and tickets that last seconds."""

import itertools
import pathlib
import time

from realm import AUTHORIZER, Kdc

import harness
from checks import check, equal, true
from harness import milena, wait_until

LIFETIME = 20


def run(kdc: Kdc) -> None:
    principal = "node/localhost@HOME"
    keytab = kdc.keytab(principal)
    jaas = pathlib.Path("server.jaas").absolute()
    jaas.write_text(f"KafkaServer {{\n{kdc.jaas(principal)}\n}};\n")
    config = kdc.write_config("nodes.conf", f"ticket_lifetime = {LIFETIME}s", "clockskew = 2")
    cluster = harness.Cluster("nodes")
    voters = ",".join(f"{number}@localhost:{node.port + 1}" for number, node in enumerate(cluster.nodes, 1))
    for node in cluster.nodes:
        node.launcher = (
            "env",
            "-u",
            "KRB5_CONFIG",
            f"KAFKA_OPTS=-Djava.security.auth.login.config={jaas} -Djava.security.krb5.conf={config}",
        )
        node.overrides += [
            f"listeners=SASL_PLAINTEXT://{node.bootstrap},CONTROLLER://{node.controller}",
            f"advertised.listeners=SASL_PLAINTEXT://localhost:{node.port},CONTROLLER://localhost:{node.port + 1}",
            f"controller.quorum.voters={voters}",
            "listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "security.inter.broker.protocol=SASL_PLAINTEXT",
            "sasl.kerberos.service.name=node",
            "sasl.kerberos.ticket.renew.window.factor=0.25",
            AUTHORIZER,
            "super.users=User:node;User:alice",
            # The brokers must log in again and again.
            "connections.max.reauth.ms=2000",
        ]
    harness.start(*cluster.nodes)
    kdc.kinit("alice@HOME")
    addresses = cluster.addresses.replace("127.0.0.1", "localhost")
    login = ["-b", addresses, "-Xsecurity.protocol=SASL_PLAINTEXT", "-Xsasl.kerberos.service.name=node"]
    numbers = itertools.count()

    def await_health() -> None:
        wait_until("the cluster is whole", lambda: milena("cluster", "health", *login, status=None).returncode == 0)

    def write_for(seconds: float) -> None:
        """Each write needs all three nodes."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            lines = "".join(f"{number}:{number}\n" for number in itertools.islice(numbers, 20))
            milena("produce", "ledger", "--property", "parse.key=true", "--property", "key.separator=:", *login, stdin=lines, seconds=30)
            time.sleep(0.3)

    def restart_each() -> None:
        for node in cluster.nodes:
            node.stop()
            node.start()
            await_health()

    wait_until("all brokers are unfenced", lambda: milena("brokers", "list-endpoints", *login, status=None).stdout.count("unfenced") == 3)
    milena("topics", "create", "ledger", "-p", 3, "--config", "min.insync.replicas=3", *login)
    with check("three nodes keep serving after their first tickets have expired"):
        write_for(LIFETIME + 5)

    with check("they keep serving while their keytab is rotated and its old key is removed"):
        kdc.admin(f"ktadd -k {keytab} {principal}")
        write_for(2)
        kdc.admin(f"ktremove -k {keytab} {principal} old")
        kdc.kinit("alice@HOME")
        write_for(8)

    with check("they log in again with their tickets while the KDC is silent"):
        kdc.pause()
        try:
            write_for(LIFETIME / 2)
        finally:
            kdc.resume()

    for node in cluster.nodes:
        node.overrides.append("connections.max.reauth.ms=0")
    restart_each()
    with check("without re-authentication, they keep serving through an outage that outlasts their tickets"):
        write_for(2)
        kdc.kill()
        try:
            write_for(LIFETIME + 5)
            true(any("cannot be renewed" in node.output() for node in cluster.nodes), "no node has warned")
        finally:
            kdc.start()

    with check("a node that starts during an outage joins when the KDC returns, and no record is lost"):
        cluster.nodes[0].stop()
        kdc.kill()
        cluster.nodes[0].spawn()
        try:
            wait_until("it names the cause", lambda: "Cannot contact any KDC" in cluster.nodes[0].output(), seconds=30)
        finally:
            kdc.start()
        await_health()
        write_for(1)
        count = next(numbers)
        read = milena("consume", "ledger", "--from-beginning", "--max-messages", count, *login).stdout.split()
        equal(sorted(map(int, read)), list(range(count)))
    cluster.stop()
