"""A KDC for two realms, of which HOME trusts OTHER, and the settings of brokers and clients."""

import contextlib
import os
import pathlib
import socket
from collections.abc import Callable

import harness
from harness.brokers import write_properties

MODULE = "com.sun.security.auth.module.Krb5LoginModule required"
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
CONFIG = """[libdefaults]
default_realm = HOME
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
qualify_shortname = ""
{more}
[domain_realm]
localhost = HOME
[kdcdefaults]
kdc_listen = 127.0.0.1:{port}
kdc_tcp_listen = 127.0.0.1:{port}
[logging]
kdc = STDERR
[realms]
"""
REALM = """{realm} = {{
    kdc = 127.0.0.1:{port}
    database_name = {directory}/{realm}.db
    key_stash_file = {directory}/{realm}.stash
    max_renewable_life = 1d
}}
"""


class Kdc(harness.Process):
    def __init__(self) -> None:
        self.directory = pathlib.Path("kdc").absolute()
        self.directory.mkdir()
        super().__init__("the KDC", self.directory / "kdc.log")
        self.port = harness.free_port()
        self.config = self.write_config("krb5.conf")
        os.environ.update(
            KRB5_CONFIG=self.config, KRB5_KDC_PROFILE=self.config, KRB5CCNAME=f"{self.directory}/cache", KRB5RCACHEDIR=str(self.directory)
        )
        for realm in ("HOME", "OTHER"):
            harness.run("kdb5_util", "-r", realm, "-P", "secret", "create", "-s")
            self.admin("addprinc -pw trust krbtgt/HOME@OTHER", realm)
        self.service = self.keytab("kafka/localhost@HOME")
        self.start()

    def write_config(self, name: str, *defaults: str) -> str:
        realms = (REALM.format(realm=realm, port=self.port, directory=self.directory) for realm in ("HOME", "OTHER"))
        (self.directory / name).write_text(CONFIG.format(port=self.port, more="\n".join(defaults)) + "".join(realms))
        return str(self.directory / name)

    def admin(self, line: str, realm: str = "HOME") -> None:
        harness.run("kadmin.local", "-r", realm, *line.split())

    def keytab(self, principal: str) -> str:
        """Create a principal unless it exists, and return its keytab."""
        path = self.directory / f"{principal.replace('/', '-')}.keytab"
        if not path.exists():
            realm = principal.partition("@")[2]
            self.admin(f"addprinc -randkey +requires_preauth {principal}", realm)
            self.admin(f"ktadd -k {path} {principal}", realm)
        return str(path)

    def jaas(self, principal: str, keytab: str | None = None) -> str:
        return f'{MODULE} useKeyTab=true storeKey=true keyTab="{keytab or self.keytab(principal)}" principal="{principal}";'

    def kinit(self, principal: str, *options: str) -> None:
        harness.run("kinit", *options, "-kt", self.keytab(principal), principal)

    def client_file(self, principal: str, **more: str) -> str:
        path = pathlib.Path(f"{principal.replace('/', '-')}.properties")
        settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.kerberos.service.name": "kafka", "sasl.jaas.config": self.jaas(principal)}
        write_properties(path, settings | {key.replace("_", "."): value for key, value in more.items()})
        return str(path)

    def start(self) -> None:
        self.launch(["krb5kdc", "-n", "-r", "HOME", "-r", "OTHER"])
        self.wait_until_ready()

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), 5):
            return True
        return False

    def broker(self, kind: Callable[[str], harness.Broker], name: str, *more: str) -> harness.Broker:
        """Return a single node whose clients use Kerberos. It relies on Kafka's defaults for the mechanisms."""
        node = kind(name)
        node.bootstrap = f"localhost:{node.port}"
        listeners = f"SASL_PLAINTEXT://127.0.0.1:{node.port},CONTROLLER://{node.controller}"
        node.overrides += [
            f"listeners={listeners}",
            f"advertised.listeners={listeners.replace('127.0.0.1', 'localhost', 1)}",
            "inter.broker.listener.name=SASL_PLAINTEXT",
            "listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.kerberos.service.name=kafka",
            f"listener.name.sasl_plaintext.gssapi.sasl.jaas.config={self.jaas('kafka/localhost@HOME')}",
            "offsets.topic.num.partitions=1",
            "group.initial.rebalance.delay.ms=0",
            *more,
        ]
        if isinstance(node, harness.Kafka):
            node.jvm_options = [*node.jvm_options, f"-Djava.security.krb5.conf={self.config}"]
        return node
