"""A table from Apache Kafka continues in a promoted mirror, stops at a truncation, and can be in Azure."""

import pathlib
import shutil
import time

from engines import pyiceberg

import harness
from checks import check, equal, has
from harness import wait_until
from harness.stores import BUCKET, Azurite

LAKE = ["--warehouse", "moving-lake"]


def milena(broker: harness.Broker, *arguments: object, status: int | None = 0, stdin: str | None = None) -> str:
    return harness.milena(*arguments, "--bootstrap-server", broker.bootstrap, status=status, stdin=stdin, seconds=180).text


def produce(broker: harness.Broker, numbers: range) -> None:
    milena(broker, "produce", "moving", stdin="".join(f"{number}\n" for number in numbers))


def sync(broker: harness.Broker, *options: str, status: int = 0) -> str:
    return milena(broker, "tables", "sync", "moving", *LAKE, "--until-end", *options, status=status)


def values() -> list[int]:
    return sorted(map(int, pyiceberg(str(pathlib.Path("moving-lake/moving").absolute()))["kafka_value"].to_pylist()))


def run() -> None:
    kafka = harness.Kafka(pathlib.Path("kafka").absolute())
    node = harness.Milena(pathlib.Path("successor").absolute())
    harness.start(kafka, node)
    with check("Apache Kafka is a source"):
        milena(kafka, "topics", "create", "moving", "-p", "1")
        produce(kafka, range(100))
        has(sync(kafka, "--group", "lake"), "committed 100 rows")
        has(milena(kafka, "tables", "verify", "moving", *LAKE), "100 equal")
        has(milena(kafka, "groups", "--describe", "--group", "lake"), " 100 ")

    with check("the table continues across the promotion of a mirror"):
        produce(kafka, range(100, 150))
        pathlib.Path("source.properties").write_text(f"bootstrap.servers={kafka.bootstrap}\n")
        milena(node, "mirrors", "--create", "--mirror", "old", "--mirror-config", "source.properties")
        milena(node, "mirrors", "--start", "--mirror", "old", "--topics", "moving")
        wait_until("the mirror has all records", lambda: "moving:0:150" in milena(node, "offsets", "--topic", "moving", status=None))
        milena(node, "mirrors", "--promote", "--mirror", "old", "--topics", "moving")
        produce(node, range(150, 200))
        sync(node)
        equal(values(), list(range(200)))
    kafka.kill()

    with check("a truncation stops the table, also after the log has grown past it again"):
        node.stop()
        shutil.copytree(node.data_dir, "backup")
        node.start()
        produce(node, range(200, 210))
        sync(node)
        node.stop()
        shutil.rmtree(node.data_dir)
        shutil.move("backup", node.data_dir)
        node.start()
        has(sync(node, status=1), "it ends at offset 200, and the table at offset 210", "--skip-gaps")
        # These records have the leader epoch of the lost ones.
        produce(node, range(300, 320))
        has(sync(node, status=1), "it has another record at offset 209", "--skip-gaps")
        has(milena(node, "tables", "verify", "moving", *LAKE, status=1), "200 equal, 10 different")
        has(sync(node, "--skip-gaps"), "warning: moving: partition 0 was truncated")
        equal(values(), [*range(210), *range(310, 320)])

    with check("a running worker reports the gap that it skips, and a source that returns from a backup"):
        node.stop()
        shutil.copytree(node.data_dir, "backup")
        for _ in range(2):
            node.stop()
            node.start()
        worker = harness.Process("the worker", pathlib.Path("moving.log"))
        options = ["--skip-gaps", "--commit-interval", "100ms", "--bootstrap-server", node.bootstrap]
        produce(node, range(320, 321))
        worker.launch([harness.milena_binary(), "tables", "sync", "moving", *LAKE, *options])
        wait_until("the worker commits", lambda: "committed" in worker.output())
        worker.pause()
        for number in range(400, 405):
            produce(node, range(number, number + 1))
            # Lets the fetch expire that is waiting.
            time.sleep(0.3)
        milena(node, "delete-records", "--topic", "moving", "--partition", "0", "--offset", "225")
        worker.resume()
        wait_until("the worker passes the gap", lambda: values()[-1] == 404)
        has(worker.output(), "to 224 of partition 0 were deleted")
        node.stop()
        shutil.rmtree(node.data_dir)
        shutil.move("backup", node.data_dir)
        node.start()
        produce(node, range(500, 520))
        wait_until("the worker continues", lambda: values()[-1] == 519)
        has(worker.output(), "truncat")
        equal(len(values()), len(set(values())), "the number of rows")
        worker.stop()

    with check("a table can be in Azure Blob Storage"):
        azurite = Azurite(pathlib.Path("azurite").absolute())
        pathlib.Path("azure.properties").write_text("\n".join(azurite.start()))
        lake = ["--warehouse", f"abfss://{BUCKET}@{Azurite.ACCOUNT}.dfs.core.windows.net/lake", "--lake-config", "azure.properties"]
        for numbers in (range(0), range(5)):
            produce(node, numbers)
            milena(node, "tables", "sync", "moving", "--until-end", *lake)
        has(milena(node, "tables", "verify", "moving", *lake), "245 equal")
        azurite.kill()
    node.stop()
