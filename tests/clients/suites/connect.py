"""Distributed Kafka Connect with `exactly.once.source.support`: a source connector copies the lines of a file to a topic.

The worker and the server (in a cluster, each broker in turn) are killed meanwhile. Every line must arrive once and in
order. `FAULTS` sets the number of kills.
"""
import json
import os
import pathlib
import urllib.error
import urllib.request

import harness
from checks import check, equal, finish, true
from programs import BROKERS, IS_CLUSTER, JAVA, Program, Reader, create, read_all, restart, wait_until

TOPIC = "lines"
FAULTS = int(os.environ.get("FAULTS", "4" if IS_CLUSTER else "2"))
# Enough lines that some remain after each fault.
LINES = [f"line {number}" for number in range(3000 * (FAULTS + 1))]
ADDRESS = f"http://127.0.0.1:{harness.free_port()}"
CONVERTER = "org.apache.kafka.connect.storage.StringConverter"
WORKER = {
    "bootstrap.servers": BROKERS, "group.id": "connect", "listeners": ADDRESS, "exactly.once.source.support": "enabled",
    "key.converter": CONVERTER, "value.converter": CONVERTER, "plugin.discovery": "service_load",
    "offset.storage.partitions": 1, "status.storage.partitions": 1,
    **{f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")},
    **{f"{kind}.storage.replication.factor": -1 for kind in ("config", "offset", "status")},
    # A restarted worker gets its tasks back immediately.
    "session.timeout.ms": 3000, "heartbeat.interval.ms": 500, "scheduled.rebalance.max.delay.ms": 0,
}


def ask(method, path, body=None):
    """Return the worker's REST response, or None while it is unavailable."""
    request = urllib.request.Request(ADDRESS + path, None if body is None else json.dumps(body).encode(),
                                     {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        true(error.code in (404, 409, 500, 503), f"{method} {path}: {error} {error.read()}")
    except OSError:
        pass
    return None


def came(count):
    wait_until(lambda: f"{count} lines, {reader.counts}, {ask('GET', '/connectors/lines/status')}",
               lambda: reader.counts[TOPIC] >= count, seconds=120)


pathlib.Path("worker.properties").write_text("".join(f"{key}={value}\n" for key, value in WORKER.items()))
pathlib.Path("lines.txt").write_text("".join(f"{line}\n" for line in LINES))
create(TOPIC, 1)
worker = Program("worker", [*JAVA, "-cp", os.environ["CONNECT_CLASSES"], "org.apache.kafka.connect.cli.ConnectDistributed",
                            "worker.properties"])
reader = Reader([TOPIC], 1)
for one in (worker, reader):
    one.start()

with check("a source with exactly.once.support=required is accepted"):
    connector = {"connector.class": "LinesConnector", "tasks.max": 1, "exactly.once.support": "required",
                 "file": str(pathlib.Path("lines.txt").resolve()), "topic": TOPIC}
    wait_until("the worker accepts the connector",
               lambda: ask("PUT", "/connectors/lines/config", connector) is not None)

with check("the connector makes progress after every kill"):
    for turn in range(FAULTS):
        came(3000 * turn + 1500)
        if turn % 2:
            restart(turn // 2 % 3 + 1 if IS_CLUSTER else None)
        else:
            worker.kill()
            worker.start()
    came(len(LINES))

live, late = reader.end(), read_all([TOPIC], 1, len(LINES))
worker.kill()
for found, who in ((live, "a live consumer"), (late, "a late consumer")):
    with check(f"each line of the file is delivered exactly once to {who}"):
        values = [value.decode() for _, value in found[TOPIC, 0]]
        equal((len(set(LINES) - set(values)), len(values) - len(set(values))), (0, 0), "missing and duplicated")
        true(values == LINES, "the lines are out of order")

finish()
