"""The commands of the runbooks in docs/operations, and clusters that look like the one in their examples."""
import json
import os
import pathlib
import re

import harness
from checks import equal, true
from harness import Node, form, start, wait_until

PAGES = ["runbooks.md", "quorum-recovery.md", "backup.md"]
TEXT = "\n".join((harness.ROOT / "docs/operations" / page).read_text() for page in PAGES)
# A loop, or a line with its continuation lines.
COMMAND = re.compile(r"for (?s:.*?)\n *done.*|\S(?:.*\\\n)*.*")
# The setting with which restored nodes start.
HOLD = re.findall(r"## Restore.*?```properties\n *(.*?\n)", TEXT, flags=re.DOTALL)[0]
PARTITIONS = 3
PLAIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="root" password="secret" user_root="secret";'
LOGINS = {"listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN",
          "sasl.mechanism.controller.protocol": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
          "inter.broker.listener.name": "PLAINTEXT", "super.users": "User:root",
          "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
          "listener.name.controller.plain.sasl.jaas.config": PLAIN, "listener.name.plaintext.plain.sasl.jaas.config": PLAIN}
CREDENTIALS = {"MILENA_SECURITY_PROTOCOL": "SASL_PLAINTEXT", "MILENA_SASL_MECHANISM": "PLAIN",
               "MILENA_SASL_USERNAME": "root", "MILENA_SASL_PASSWORD": "secret"}
SETTINGS = {"default.replication.factor": "3", "min.insync.replicas": "2", "offsets.topic.num.partitions": "1",
            "transaction.state.log.num.partitions": "1", "replica.high.watermark.checkpoint.interval.ms": "200"}


def commands_by_section() -> dict[str, list[str]]:
    """Return the commands of the shell blocks and tables under each heading."""
    sections = re.split(r"^#+ (.*)$", TEXT, flags=re.MULTILINE)
    found = {}
    for heading, text in zip(sections[1::2], sections[2::2], strict=True):
        true(heading not in found, f"two runbooks have the heading {heading!r}")
        blocks = re.findall(r"```sh\n(.*?)```", text, flags=re.DOTALL)
        lines = [command for block in blocks for command in COMMAND.findall(block)]
        found[heading] = lines + re.findall(r"\| `(milena [^`]*)` \|$", text, flags=re.MULTILINE)
    return found


COMMANDS = commands_by_section()
# The commands that have been run, each with its heading.
TYPED: set[tuple[str, str]] = set()


class Site:
    """A cluster with the topic `orders`, and an operator's shell. Each node has a home directory with its server.properties."""

    def __init__(self, name: str, roles: list[str], settings: dict[str, str] | None = None, logins: bool = False,
                 disks: tuple[str, ...] = ("",)) -> None:
        settings = {**SETTINGS, **(LOGINS if logins else {}), **(settings or {})}
        self.nodes = form(name, roles, settings, disks)
        self.brokers = [node for node in self.nodes if "broker" in node.roles]
        self.values: list[str] = []
        programs = pathlib.Path("bin").absolute()
        programs.mkdir(exist_ok=True)
        if not (programs / "milena").exists():
            (programs / "milena").symlink_to(harness.milena_binary())
        self.environment = {**os.environ, **(CREDENTIALS if logins else {}), "PATH": f"{programs}:{os.environ['PATH']}"}
        for node in self.nodes:
            self.home(node).mkdir()
            (self.home(node) / "server.properties").symlink_to(node.config)
            (self.home(node) / "controller.properties").symlink_to(node.config)

    @staticmethod
    def home(node: Node) -> pathlib.Path:
        return node.data_dir.with_suffix(".home")

    def shell(self, line: str, on: Node | None = None, status: int | None = 0, stdin: str = "") -> str:
        """Run a command line on a node's machine, connected to the running brokers."""
        running = ",".join(node.bootstrap for node in self.brokers if not node.has_exited()) or self.brokers[0].bootstrap
        seconds = 180 + sum(map(int, re.findall(r"--wait (\d+)", line)))
        return harness.run("bash", "-c", line, status=status, stdin=stdin, seconds=seconds, cwd=self.home(on or self.nodes[0]),
                           env={**self.environment, "MILENA_BOOTSTRAP_SERVER": running}).text

    def type(self, section: str, ending: str, on: Node | None = None, status: int | None = 0, stdin: str = "",
             values: dict[str, object] | None = None) -> str:
        """Run the section's command that has this ending. `values` replaces the example values in it."""
        line = typed(section, ending)
        for example, value in (values or {}).items():
            true(example in line, f"no {example} in `{line}`")
            line = line.replace(example, str(value))
        return self.shell(line, on, status, stdin)

    def create_orders(self, options: str = "") -> None:
        self.shell(f"milena topics --create --topic orders {options or f'--partitions {PARTITIONS}'}")
        self.wait_until_healthy()

    def produce(self, count: int, partition: int = 0) -> None:
        """Produce with acks=all, and remember the values."""
        values = [f"order-{len(self.values) + number}" for number in range(count)]
        lines = [json.dumps({"partition": partition, "value": value}) for value in values]
        self.shell("milena produce --topic orders --input json", stdin="\n".join(lines) + "\n")
        self.values += values

    def consumed(self) -> list[str]:
        lines = self.shell("milena consume --topic orders --from-beginning --until-end --output json").splitlines()
        return sorted(json.loads(line)["value"] for line in lines if line.startswith("{"))

    def verify(self) -> None:
        consumed = self.consumed()
        equal(len(consumed), len(self.values), "the number of records")
        equal(consumed, sorted(self.values), "the records")

    def wait_until_healthy(self, options: str = "") -> None:
        self.shell(f"milena cluster health --wait 120 {options}")

    def wait_for(self, line: str, text: str) -> None:
        wait_until(f"`{line}` prints {text!r}", lambda: text in self.shell(line, status=None))

    def end(self) -> None:
        for node in self.nodes:
            node.discard()


def typed(section: str, ending: str) -> str:
    """Return the section's only command that has this ending, and record that it is run."""
    lines = {line for line in COMMANDS[section] if line.endswith(ending)}
    equal(len(lines), 1, f"the number of commands in {section!r} that end with {ending!r}")
    line = lines.pop()
    TYPED.add((section, line))
    return line


def lose_power(*nodes: Node) -> None:
    """Kill the nodes, and make their next start look like that of a rebooted machine."""
    for node in nodes:
        node.pause()
    for node in nodes:
        node.kill()
        for marker in node.data_dir.glob("**/milena-boot-id"):
            marker.unlink()


def restart(*nodes: Node) -> None:
    for node in nodes:
        node.stop()
    start(*nodes)


def start_with_hold(*nodes: Node) -> None:
    """Start the nodes with deletion on hold, and remove the setting again."""
    for node in nodes:
        node.config.write_text(node.config.read_text() + HOLD)
    start(*nodes)
    for node in nodes:
        node.config.write_text(node.config.read_text().removesuffix(HOLD))
