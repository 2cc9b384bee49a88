"""Runs the shell and Python blocks of the README and the guides one after another, on one broker, as a new user would."""
import os
import pathlib
import re
import subprocess
import sys
import textwrap

import harness
from checks import check, equal, finish, has, true
from confluent_kafka import Producer

HERE = pathlib.Path.cwd()
# Each page, the heading before which it needs other servers, and what its blocks must print.
PAGES = [
    ("README.md", None, ["dear Milena"]),
    ("docs/getting-started.md", None, ["coffee", "hello from Python"]),
    ("docs/guides/repairing-records.md", None, ["1\t2\t3\t-4.50"]),
    ("docs/guides/schema-registry.md", "## Moving in", ["{'to': 'Milena'}", '{"to":"Max"}']),
    ("docs/guides/http-api.md", None, ['"key":"prague"', 'dear Milena\n{"from": "Franz"}\n{"from":"Milena"}\n[1,2]']),
    ("docs/guides/share-groups.md", None, ["workers", "print the invoice", "Sent 1 letter back to jobs."]),
    ("docs/guides/streams-groups.md", None, []),
]
# The suite has started the broker, and has the packages.
SETUP = re.compile(r"cargo |pip |export PATH|milena( --registry.*| --http)?$")


def blocks(page: str, end: str | None) -> list[tuple[str, str]]:
    text = (harness.ROOT / page).read_text()
    text = text[:text.index(end)] if end else text
    return [(language, textwrap.dedent(code)) for language, code in re.findall(r"^ *```(sh|python)\n(.*?)^ *```", text, re.DOTALL | re.MULTILINE)]


def run(language: str, code: str) -> str:
    code = code.replace("localhost:9092", node.bootstrap).replace("localhost:8081", f"127.0.0.1:{registry_port}")
    code = code.replace("localhost:8082", f"127.0.0.1:{api_port}")
    if language == "sh":
        lines = [line + " --timeout-ms 1s" * ("share-consume" in line) for line in code.splitlines() if not SETUP.match(line)]
        command = ["bash", "-euo", "pipefail", "-c", "\n".join(lines)]
    else:
        command = [sys.executable, "-c", code]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    true(result.returncode == 0, f"{result.stderr[-350:]} in {code[:150]}")
    return result.stdout


(HERE / "milena").symlink_to(harness.milena_binary())
registry_port, api_port = harness.free_port(), harness.free_port()
node = harness.Milena(HERE / "broker", ["milena.registry.enable=true", f"milena.registry.listener=127.0.0.1:{registry_port}",
                                        "milena.http.api.enable=true", f"milena.http.api.listener=127.0.0.1:{api_port}"])
node.start()
environment = {**os.environ, "PATH": f"{HERE}:{os.environ['PATH']}", "MILENA_BOOTSTRAP_SERVER": node.bootstrap}
try:
    for page, end, expected in PAGES:
        with check(f"{page} works after the pages before it"):
            has("".join(run(*block) for block in blocks(page, end)), *expected)

    with check("the corrected order is in the partition of the original, which the group has passed"):
        equal(run("sh", "milena consume purchases -e --where 'id = 3' --fields partition,key,zip,total"),
              "1\tcustomer-4\t01067\t-4.50\n1\tcustomer-4\t01067\t4.50\n")
        true("-4.50" not in run("sh", "milena consume purchases -g invoicing -e"), "the group has read the original")

    with check("each partitioner of librdkafka places keys where librdkafka does"):
        keys = [f"customer-{number}" * (number % 3 + 1) for number in range(40)] + ["zákazník"]
        pathlib.Path("keys").write_text("".join(f"{key}:milena\n" for key in [*keys, ""]))
        for name in ("consistent", "consistent_random", "murmur2", "murmur2_random", "fnv1a", "fnv1a_random"):
            run("sh", f"milena topics create {name} -p 7; milena produce {name} keys -K : -X partitioner={name}")
            producer = Producer({"bootstrap.servers": node.bootstrap, "partitioner": name})
            for key in [*keys, ""]:
                producer.produce(name, key=key, value="librdkafka")
            if "random" not in name:
                producer.produce(name, value="librdkafka")
                run("sh", f"echo milena | milena produce {name} -X partitioner={name}")
            equal(producer.flush(30), 0, "number of unsent records")
            # This partitioner spreads the records with an empty key.
            keyed = "and key != \"\"" * (name == "consistent_random")
            placed = [sorted(run("sh", f"milena consume {name} -e --where 'value = {client} {keyed}' --fields key,partition").splitlines())
                      for client in ("milena", "librdkafka")]
            true(len(placed[0]) >= len(keys), placed[0])
            equal(*placed, name)
finally:
    node.stop()
finish()
