"""One Telegraf agent writes metrics from a file to a topic, and another writes them from the topic to a file."""
import json
import os
import pathlib
import re
import time

from checks import check, equal, finish
from programs import BROKERS
from support import DOCUMENTED_ADDRESS, Cluster, announce, configure, eventually, lines_of, output_of, started

TELEGRAF = os.environ["TELEGRAF"]
# Without `precision`, the agent rounds the timestamps that it reads from a file.
AGENT = '[agent]\nomit_hostname = true\nprecision = "1ns"\nflush_interval = "500ms"\nskip_processors_after_aggregators = true\n'
FILE_INPUT = '[[inputs.file]]\nfiles = ["input.txt"]\ndata_format = "influx"\n'
FILE_OUTPUT = '[[outputs.file]]\nfiles = ["output.txt"]\ndata_format = "influx"\n'
metrics: list[str] = []


def agent(documented: str, file_plugin: str) -> list[str]:
    """Return the command of an agent that combines a documented Kafka plugin with a file plugin."""
    path = pathlib.Path(configure(documented, {f'["{DOCUMENTED_ADDRESS}"]': json.dumps(BROKERS.split(","))}))
    path.write_text(AGENT + file_plugin + path.read_text())
    return [TELEGRAF, "--config", str(path)]


def send_metrics() -> None:
    now = time.time_ns()
    lines = [f"temperature,sensor=s{number % 7} value={number}i {now + number}"
             for number in range(len(metrics), len(metrics) + 300)]
    pathlib.Path("input.txt").write_text("".join(f"{line}\n" for line in lines))
    output_of(*agent("telegraf-output.conf", FILE_INPUT), "--once")
    metrics.extend(lines)


def verify_output() -> None:
    eventually("the sum of the group's offsets", lambda: sum(server.committed("telegraf", "metrics")), len(metrics), consumer)
    equal(sorted(lines_of("output.txt")), sorted(metrics), "the metrics in the file")


announce("Telegraf", re.findall(r"\tmod\t\S+\tv(\S+)", output_of("go", "version", "-m", TELEGRAF))[0])
server = Cluster()
server.create("metrics", 2)

with check("`outputs.kafka` writes every metric, keyed by a tag"):
    send_metrics()
    found = [(it.value().decode().strip(), it.key().decode()) for partition in server.read("metrics") for it in partition]
    equal(sorted(found), sorted((line, re.findall(r"sensor=(\w+)", line)[0]) for line in metrics), "the values and keys")

consumer = started("telegraf", agent("telegraf-input.conf", FILE_OUTPUT))

with check("`inputs.kafka_consumer` reads every metric and commits its offsets"):
    verify_output()

with check("a restarted agent resumes from its offsets after a broker kill"):
    consumer.stop()
    server.kill_leader("metrics", lambda: eventually("the number of records", lambda: sum(server.ends("metrics")), len(metrics)))
    send_metrics()
    consumer.start()
    verify_output()

finish()
