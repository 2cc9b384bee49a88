"""Tickets that a listener refuses, and the messages for wrong settings."""

import os
import pathlib
import shutil
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor

from realm import Kdc

import harness
from checks import check, equal, has, true
from harness import milena, wait_until

HANDSHAKE, AUTHENTICATE = 17, 36


def receive(connection: socket.socket) -> bytes:
    size = connection.recv(4, socket.MSG_WAITALL)
    return size and connection.recv(int.from_bytes(size, "big"), socket.MSG_WAITALL)


def send(connection: socket.socket, frame: bytes) -> None:
    connection.sendall(len(frame).to_bytes(4, "big") + frame)


def token(*settings: str) -> bytes:
    """Return the first message of a command's login with the ticket cache."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(30)
        client = harness.Process("the command", pathlib.Path("token.log"))
        options = [f"-X{setting}" for setting in ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=GSSAPI", *settings)]
        client.launch([harness.milena_binary(), "topics", "--list", "-b", f"localhost:{server.getsockname()[1]}", *options])
        with server.accept()[0] as connection:
            receive(connection)
            send(connection, struct.pack(">ihi", 0, 0, 0))
            frame = receive(connection)
        client.kill()
    return frame[10 + len("milena") + 4 :]


def present(node: harness.Broker, message: bytes) -> str:
    """Return `accepted`, `closed` or the broker's error message."""
    with socket.create_connection(("127.0.0.1", node.port), 30) as connection:
        send(connection, struct.pack(">hhihh", HANDSHAKE, 1, 0, 0, 6) + b"GSSAPI")
        receive(connection)
        send(connection, struct.pack(">hhihi", AUTHENTICATE, 1, 0, 0, len(message)) + message)
        response = receive(connection)
    if not response:
        return "closed"
    code, length = struct.unpack_from(">hh", response, 4)
    return response[8 : 8 + length].decode() if code else "accepted"


def tickets(kdc: Kdc, node: harness.Broker, keytab: str) -> None:
    kdc.kinit("alice@HOME")
    with check("a ticket is accepted once, also when it arrives on several connections at once"), ThreadPoolExecutor(8) as pool:
        message = token()
        equal(sorted(pool.map(lambda _: present(node, message), range(8))), ["accepted", *["closed"] * 7])
        wait_until("the log has the cause", lambda: "replay" in node.output(), seconds=10)

    with check("another service's ticket is refused, although the keytab has its key"):
        kdc.keytab("other/localhost@HOME")
        kdc.admin(f"ktadd -norandkey -k {keytab} other/localhost")
        has(present(node, token("sasl.kerberos.service.name=other")), "not a valid ticket for kafka/localhost@HOME")

    with check("a damaged ticket is refused"):
        message = token()
        for damaged in (b"", b"\x60", message[:100], message[:-1] + bytes([message[-1] ^ 1]), b"\x60\x84\xff\xff\xff\xff" + message):
            has(present(node, damaged), "not a valid ticket")

    with check("an expired ticket and an old message are refused"):
        old = token()
        kdc.kinit("alice@HOME", "-l", "3s")
        expiring = token()
        time.sleep(7)
        has(present(node, expiring), "expired")
        equal(present(node, old), "closed")

    kdc.kinit("alice@HOME")
    with check("a missing keytab is no definite failure, and a wrong key version in it is tolerated"):
        os.rename(keytab, "away.keytab")
        equal(present(node, token()), "closed")
        # The last field of each entry is its key version.
        content = bytearray(pathlib.Path("away.keytab").read_bytes())
        end = 2
        while end < len(content):
            end += 4 + int.from_bytes(content[end : end + 4], "big")
            content[end - 1] = 9
        pathlib.Path(keytab).write_bytes(content)
        equal(present(node, token()), "accepted")
        has(present(node, token("sasl.kerberos.service.name=other")), "not a valid ticket")


def messages(kdc: Kdc, node: harness.Broker) -> None:
    def login_error(jaas: str, *more: str, status: int = 1) -> str:
        settings = [f"-X{setting}" for setting in ("security.protocol=SASL_PLAINTEXT", f"sasl.jaas.config={jaas}", *more)]
        return milena("topics", "--list", "-b", node.bootstrap, *settings, status=status).text

    def config_check(jaas: str, status: int, *launcher: str) -> str:
        settings = [
            "listeners=SASL_PLAINTEXT://localhost:9092",
            "inter.broker.listener.name=SASL_PLAINTEXT",
            f"listener.name.sasl_plaintext.gssapi.sasl.jaas.config={jaas}",
        ]
        return harness.run(
            *launcher, harness.milena_binary(), "config", "check", *(f"--override={line}" for line in settings), status=status
        ).text

    stale = kdc.jaas("stale/localhost@HOME")
    kdc.admin("cpw -randkey stale/localhost")
    gone = kdc.jaas("gone/localhost@HOME")
    kdc.admin("delprinc gone/localhost")
    valid = kdc.jaas("kafka/localhost@HOME")
    with check("commands and config check name a missing keytab, a wrong principal and an old key"):
        for jaas, cause in [
            (kdc.jaas("kafka/localhost@HOME", "/absent.keytab"), "/absent.keytab: No such file"),
            (kdc.jaas("kafka/localhost@HOME", kdc.config), "cannot use the keytab"),
            (kdc.jaas("kafka/elsewhere@HOME", kdc.service), "kafka/elsewhere@HOME"),
            (gone, "not found in Kerberos database"),
            (stale, "current key version"),
        ]:
            has(login_error(jaas), cause)
            has(config_check(jaas, 1), cause)
        has(login_error(valid, "sasl.kerberos.service.name=absent"), "absent/localhost@HOME", "sasl.kerberos.service.name")
        harness.run("kdestroy")
        has(login_error("Krb5LoginModule required useTicketCache=true;"), "run kinit")
        has(config_check(valid, 0), "the configuration is valid")

    with check("a broker does not send a rejected key to the KDC again"):
        admin = kdc.client_file("alice@HOME")
        source = kdc.client_file("stale/localhost@HOME", bootstrap_servers=node.bootstrap)
        failures = [kdc.output().count("PREAUTH_FAILED")]
        for name in ("first", "second"):
            create = ["mirrors", "--create", "--mirror", name, "--mirror-config", source]
            has(milena(*create, "-b", node.bootstrap, "--command-config", admin, status=1).text, "current key version")
            failures.append(kdc.output().count("PREAUTH_FAILED"))
            # An error is also repeated for a second, whatever its cause.
            time.sleep(1.5)
        true(failures[0] < failures[1] == failures[2], f"the KDC's failures were {failures}")

    with check("config check warns about another host's principal and a missing default realm"):
        has(config_check(kdc.jaas("kafka/far@HOME"), 0), "warning", "its clients ask for kafka/localhost")
        pathlib.Path("realmless.conf").write_text(pathlib.Path(kdc.config).read_text().replace("default_realm = HOME", ""))
        has(config_check(valid, 0, "env", "KRB5_CONFIG=realmless.conf"), "warning", "no default_realm")

    with check("a host's realm in krb5.conf comes before the default realm"):
        kdc.keytab("kafka/localhost@OTHER")
        pathlib.Path("other.conf").write_text(pathlib.Path(kdc.config).read_text().replace("default_realm = HOME", "default_realm = OTHER"))
        file = kdc.client_file("alice@HOME")
        harness.run(
            "env", "KRB5_CONFIG=other.conf", harness.milena_binary(), "topics", "--list", "-b", node.bootstrap, "--command-config", file
        )

    with check("config check names a wrong clock and a missing library"):
        config = kdc.write_config("unsynchronized.conf", "kdc_timesync = 0")
        has(config_check(valid, 0, "env", f"KRB5_CONFIG={config}", "faketime", "+1 hour"), "warning", "synchronize the clocks")
        pathlib.Path("libgssapi_krb5.so.2").touch()
        has(config_check(valid, 1, "env", f"LD_LIBRARY_PATH={os.getcwd()}"), "install the package libgssapi-krb5-2")

    with check("a KDC that is down or silent is named"):
        kdc.pause()
        try:
            has(login_error(valid, status=2), "the KDC has not responded")
            kdc.kill()
            has(login_error(valid, status=2), "Cannot contact any KDC")
            has(config_check(valid, 0), "warning", "Cannot contact any KDC")
        finally:
            kdc.kill()
            kdc.start()


def run(kdc: Kdc) -> None:
    keytab = shutil.copy(kdc.service, os.path.abspath("own.keytab"))
    ports = {name: harness.free_port() for name in ("console", "registry", "http.api")}
    node = kdc.broker(
        harness.Milena,
        "refusals",
        f"listener.name.sasl_plaintext.gssapi.sasl.jaas.config={kdc.jaas('kafka/localhost@HOME', keytab)}",
        f"milena.mirror.kerberos.keytabs={kdc.keytab('stale/localhost@HOME')}",
        "milena.registry.enable=true",
        "milena.http.api.enable=true",
        *(f"milena.{name}.listener=127.0.0.1:{port}" for name, port in ports.items()),
    )
    node.launcher = ("env", f"KRB5_CONFIG={kdc.write_config('strict.conf', 'clockskew = 3')}")
    node.start()
    tickets(kdc, node, keytab)
    messages(kdc, node)
    with check("the console and the HTTP services refuse access, and say why"):
        for port in ports.values():
            for credentials in ([], ["-u", "alice:secret"]):
                response = harness.run("curl", "-sSiL", "--noproxy", "*", *credentials, f"http://127.0.0.1:{port}/topics").stdout
                has(response, " 403 ", "Kerberos is the only login")
    node.stop()
