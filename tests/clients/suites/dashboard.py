"""Evaluates every query of the Grafana dashboard on a real Prometheus, against known traffic on three nodes.

The variables are resolved by Grafana's rules. The same Prometheus also scrapes an exporter and another cluster with the same names,
and the job has a fourth node that never starts.
"""
import http.server
import json
import os
import pathlib
import re
import threading
import time
import urllib.parse
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

import harness
from checks import check, control, equal, finish, true, wait_for_metadata
from operator_tools import milena

ALL = os.environ["BROKERS"]
DASHBOARD = json.loads((harness.ROOT / "config/grafana-dashboard.json").read_text())
PANELS = {panel["title"]: panel for panel in DASHBOARD["panels"] if "targets" in panel}
RATE = 200
IDLE_LAG = 500
# Prometheus scrapes every second, so the windows are shorter than Grafana's.
WINDOWS = {"$__rate_interval": "8s", "$__range": "1m"}
FOREIGN_METRICS = b"""kafka_server_kafkaserver_brokerstate 3
kafka_controller_kafkacontroller_activecontrollercount 1
kafka_consumergroup_lag{consumergroup="idle",topic="backlog",partition="0"} 500
process_resident_memory_bytes 1
"""
# These show faults, or events that the traffic does not repeat.
MAY_BE_EMPTY = {"Problems", "ISR changes", "Failed requests, by error", "Storage errors, by topic", "Rebalances", "Remote errors",
                "Partitions whose lag status is not OK", "Records behind open transactions", "Bytes waiting for upload"}
# These series exist only after their first fault.
FAULT_METRICS = {"milena_problem", "milena_request_errors_total", "milena_connections_closed_total"}


class Exporter(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(FOREIGN_METRICS)

    def log_message(self, *_: object) -> None:
        pass


def start_prometheus() -> str:
    exporter = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Exporter)
    threading.Thread(target=exporter.serve_forever, daemon=True).start()
    foreign = [f"127.0.0.1:{exporter.server_port}"]
    nodes = [f"127.0.0.1:{int(broker.split(':')[1]) + harness.MONITORING}" for broker in ALL.split(",")]
    never_started = f"127.0.0.1:{harness.free_port()}"
    by_job = {"milena": [*nodes, *foreign, never_started], "kafka": foreign}
    jobs = [{"job_name": job, "static_configs": [{"targets": targets}]} for job, targets in by_job.items()]
    config = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "scrape_configs": jobs}
    pathlib.Path("prometheus.yml").write_text(json.dumps(config))
    address = f"127.0.0.1:{harness.free_port()}"
    harness.Process("prometheus", pathlib.Path("prometheus.log")).launch(
        [os.environ["PROMETHEUS"], "--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address={address}"])
    harness.wait_until("Prometheus is ready", lambda: harness.http(address, 0, "/-/ready")[0] == 200)
    return address


def api(path: str, **parameters: str) -> Any:
    return json.loads(harness.read_url(f"http://{prometheus}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]


def substitute(text: str, values: dict[str, str]) -> str:
    return re.sub(r"\$\w+", lambda name: values[name[0]], text)


def default_variables() -> dict[str, str]:
    """Return the values with which the dashboard opens: "All" where it exists, and otherwise the first."""
    values = dict(WINDOWS)
    for variable in DASHBOARD["templating"]["list"][1:]:
        selector, label = substitute(variable["definition"], values).removeprefix("label_values(")[:-1].rsplit(", ", 1)
        options = api(f"label/{label}/values", **{"match[]": selector})
        everything = variable.get("allValue") or f"({'|'.join(options)})"
        values[f"${variable['name']}"] = everything if variable["includeAll"] else options[0]
    return values


def shown(title: str) -> dict[str, float]:
    """Return what a panel shows now, by legend. A panel that reduces a range shows the last value that exists in it."""
    values = {}
    variables = default_variables()
    for target in PANELS[title]["targets"]:
        query = substitute(target["expr"], variables)
        if PANELS[title]["type"] == "stat" and not target.get("instant"):
            query = f"last_over_time(({query})[1h:])"
        for row in api("query", query=query)["result"]:
            legend = re.sub(r"{{(\w+)}}", lambda label, labels=row["metric"]: labels.get(label[1], ""), target["legendFormat"])
            values[legend or row["metric"].get("kind", "")] = float(row["value"][1])
    return values


def shows(title: str, expected: dict[str, float]) -> None:
    harness.wait_for_value(title, lambda: shown(title), expected, seconds=60, every=0.5)


def shows_about(title: str, legend: str, expected: float) -> None:
    harness.wait_until(lambda: f"{title} is {shown(title)}, expected about {expected} for {legend}",
                       lambda: abs(shown(title).get(legend, 0) / expected - 1) < 0.2, seconds=60, every=0.5)


def commit(group: str, topic: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": ALL, "group.id": group, "log_level": 0})
    consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    consumer.close()


def produce() -> None:
    """Write RATE records of 1,000 bytes per second, in transactions."""
    producer = Producer({"bootstrap.servers": ALL, "transactional.id": "writer", "log_level": 0})
    producer.init_transactions(60)
    began, sent = time.monotonic(), 0
    while not done.wait(0.25):
        producer.begin_transaction()
        while sent < (time.monotonic() - began) * RATE:
            producer.produce("letters", b"x" * 1000)
            sent += 1
        producer.commit_transaction(60)


def consume() -> None:
    consumer = Consumer({"bootstrap.servers": ALL, "group.id": "readers", "auto.commit.interval.ms": 250, "log_level": 0})
    consumer.subscribe(["letters"])
    while not done.is_set():
        consumer.consume(RATE, 0.2)
    consumer.close()


prometheus = start_prometheus()
milena(ALL, "topics", "create", "backlog", "--config", "retention.ms=3600000")
milena(ALL, "topics", "create", "letters", "--partitions", 3, "--config", "flush.ms=1000", "--config", "remote.storage.enable=true",
       "--config", "segment.ms=2000")
wait_for_metadata()
harness.milena("produce", "backlog", "-b", ALL, stdin="x\n" * 20_000)
commit("idle", "backlog", 20_000 - IDLE_LAG)
done = threading.Event()
clients = [threading.Thread(target=target, daemon=True) for target in (produce, consume)]
for client in clients:
    client.start()
harness.wait_until("Prometheus has scraped", lambda: api("query", query="kafka_consumergroup_lag{consumergroup='readers'}")["result"])

with check("the panels show the known state and traffic, without the series of other programs"):
    for title, value in (("Running brokers", 3), ("Unreachable nodes", 1), ("Active controllers", 1), ("Offline partitions", 0),
                         ("Under-replicated partitions", 0), ("Under min.insync.replicas", 0), ("Offline logs", 0)):
        shows(title, {"": value})
    equal(shown("Lag, by group")["idle"], IDLE_LAG, "the lag")
    equal(len(shown("Resident memory")), 3, "the number of processes")
    shows_about("Records in, by topic", "letters", RATE)
    shows_about("Bytes in, by topic", "letters", RATE * 1000)
    shows_about("Bytes out, by topic", "letters", RATE * 1000)
    shows_about("Records consumed, by group and topic", "readers: letters", RATE)
    shows_about("Remote traffic", "upload", RATE * 1000)

with check("every panel has values, except those for faults, and every metric exists"):
    harness.wait_for_value("the empty panels", lambda: [title for title in PANELS.keys() - MAY_BE_EMPTY if not shown(title)], [], every=2)
    queries = " ".join(target["expr"] for panel in PANELS.values() for target in panel["targets"])
    equal(set(re.findall(r"(\w+){", queries)) - FAULT_METRICS - set(api("label/__name__/values")), set(), "the unknown metrics")
    equal(shown("Problems"), {}, "the problems")

with check("a rewind is not shown as traffic"):
    commit("idle", "backlog", 10_000)
    harness.wait_for_value("the lag", lambda: shown("Lag, by group")["idle"], 10_000)
    equal(shown("Records consumed, by group and topic").get("idle: backlog", 0), 0, "the rate")

with check("a rate has two samples with the manual's scrape interval, and with Prometheus' default"):
    manual = re.search(r"scrape_interval: (\d+)s", (harness.ROOT / "docs/operations/monitoring.md").read_text())
    for title, panel in PANELS.items():
        for target in (target for target in panel["targets"] if "$__rate_interval" in target["expr"]):
            # Grafana's window is four times the target's minimum step, whose default is 15 s.
            window = 4 * int(target.get("interval", "15s").removesuffix("s"))
            true(manual and window >= 2 * max(60, int(manual[1])), f"{title} has a window of {window} s")

done.set()
for client in clients:
    client.join()

with check("with one node down, the panels count it and name the problem"):
    control("kill 3")
    for title, value in (("Running brokers", 2), ("Unreachable nodes", 2), ("Active controllers", 1), ("Offline partitions", 0)):
        shows(title, {"": value})
    harness.wait_until(lambda: shown("Problems"), lambda: "broker-fenced" in shown("Problems"), every=0.5)
    harness.wait_until("partitions are under-replicated", lambda: shown("Under-replicated partitions")[""] >= 4, every=0.5)
    harness.wait_for_value("the lag", lambda: shown("Lag, by group").get("idle"), 10_000)

with check("with all nodes down, no broker is shown as running, and no other figure as healthy"):
    control("kill")
    shows("Running brokers", {"": 0})
    shows("Unreachable nodes", {"": 4})
    for title in ("Active controllers", "Offline partitions", "Under-replicated partitions", "Under min.insync.replicas", "Offline logs"):
        shows(title, {})
        equal(PANELS[title]["fieldConfig"]["defaults"]["noValue"], "Unknown", f"the text of {title}")
    equal(PANELS["Problems"]["fieldConfig"]["defaults"]["noValue"], "None reported", "the text without problems")

finish()
