"""Listeners and connections whose host names have both an IPv4 and an IPv6 address, as `localhost` has in Docker."""
import pathlib
import socket

from checks import check, equal, finish, has
from harness import DIRECT, Node, free_port, run, start, wait_until
from kafka_tools import JAVA, TOOLS
from operator_tools import milena_text

LOOPBACKS = ("127.0.0.1", "::1")

hosts = pathlib.Path("hosts")
hosts.write_text("127.0.0.1 localhost broker\n::1 localhost broker\n")
run("mount", "--bind", hosts, "/etc/hosts")


def java_tool(option: str, name: str, bootstrap: str, *arguments: object, stdin: str = "") -> str:
    return run(*JAVA, option, TOOLS + name, "--bootstrap-server", bootstrap, *arguments, stdin=stdin, seconds=90).text


def is_served(address: str, port: int, path: str) -> bool:
    host = f"[{address}]" if ":" in address else address
    try:
        with DIRECT.open(f"http://{host}:{port}{path}", timeout=30) as response:
            return bool(response.status == 200)
    except OSError:
        return False


single = Node("single", 1, "broker,controller")
http_ports = {"milena.http.listener": free_port(), "milena.console.listener": free_port(), "milena.registry.listener": free_port()}
single.configure({"listeners": f"PLAINTEXT://localhost:{single.port},CONTROLLER://localhost:{single.port + 1}",
                  "controller.quorum.voters": f"1@localhost:{single.port + 1}", "milena.registry.enable": "true",
                  **{key: f"localhost:{port}" for key, port in http_ports.items()}})
start(single)

for number, option in enumerate(["-Djava.net.preferIPv6Addresses=false", "-Djava.net.preferIPv6Addresses=true"]):
    with check(f"Java produces and consumes through a listener on localhost, with {option}"):
        bootstrap, topic = f"localhost:{single.port}", f"letters-{number}"
        java_tool(option, "ConsoleProducer", bootstrap, "--topic", topic, stdin="dear Milena\n")
        has(java_tool(option, "consumer.ConsoleConsumer", bootstrap, "--topic", topic, "--partition", 0, "--offset", 0,
                      "--max-messages", 1, "--timeout-ms", 30_000), "dear Milena")

with check("the controller listener, the metrics, the console and the registry are served on both addresses"):
    for address in LOOPBACKS:
        socket.create_connection((address, single.port + 1), timeout=30).close()
        for port, path in zip(http_ports.values(), ["/metrics", "/", "/subjects"], strict=True):
            wait_until(f"{path} is served on {address}", lambda at=(address, port, path): is_served(*at), seconds=30)
single.stop()

for address in LOOPBACKS:
    with check(f"a broker does not start while another process has its port on {address}"):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with socket.create_server((address, single.port), family=family):
            has(milena_text(single.config, status=1), address, "is in use by another process")

with check("a cluster forms and is reachable although the IPv6 addresses of its nodes never answer"):
    nodes = [Node("cluster", number, "broker,controller") for number in (1, 2, 3)]
    silent = []
    for port in (node.port + offset for node in nodes for offset in (0, 1)):
        # The kernel ignores connection attempts while the accept queue is full.
        silent += [socket.create_server(("::1", port), family=socket.AF_INET6, backlog=0), socket.create_connection(("::1", port))]
    equal(socket.getaddrinfo("broker", 1)[0][4][0], "::1", "the address that is tried first")
    voters = ",".join(f"{node.number}@broker:{node.port + 1}" for node in nodes)
    for node in nodes:
        node.configure({"controller.quorum.voters": voters, "advertised.listeners": f"PLAINTEXT://broker:{node.port}",
                        "default.replication.factor": "3", "min.insync.replicas": "3"})
    start(*nodes)
    server = ("--bootstrap-server", f"broker:{nodes[0].port}")
    milena_text("produce", "letters", *server, stdin="dear Milena\n")
    has(milena_text("consume", "letters", "--until-end", *server), "dear Milena")

finish()
