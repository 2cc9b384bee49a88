"""A table from Apache Kafka continues in a promoted mirror, stops at a truncation, and can be in Google's and Azure's stores."""

import functools
import itertools
import json
import pathlib
import shutil
import time

from engines import DirectoryCatalog, pyiceberg

import harness
from checks import check, equal, has
from harness import wait_until
from harness.stores import BUCKET, Azurite, GoogleStorageMock

LAKE = ["--warehouse", "moving-lake"]


def milena(broker: harness.Broker, *arguments: object, status: int | None = 0, stdin: str | None = None) -> str:
    return harness.milena(*arguments, "--bootstrap-server", broker.bootstrap, status=status, stdin=stdin, seconds=180).text


def produce(broker: harness.Broker, numbers: range, topic: str = "moving") -> None:
    milena(broker, "produce", topic, stdin="".join(f"{number}\n" for number in numbers))


def sync(broker: harness.Broker, *options: str, status: int = 0) -> str:
    return milena(broker, "tables", "sync", "moving", *LAKE, "--until-end", *options, status=status)


def values(topic: str = "moving") -> list[int]:
    return sorted(map(int, pyiceberg(str(pathlib.Path("moving-lake", topic).absolute()))["kafka_value"].to_pylist()))


def restore(node: harness.Milena) -> None:
    node.stop()
    shutil.rmtree(node.data_dir)
    shutil.move("backup", node.data_dir)
    node.start()


def returning_source(node: harness.Milena) -> None:
    """The lost records are first only in the worker's buffer, and then in the table."""
    for topic, interval in (("buffered", "1h"), ("committed", "100ms")):
        milena(node, "topics", "create", topic, "-p", "1")
        produce(node, range(10), topic)
        node.stop()
        shutil.copytree(node.data_dir, "backup")
        node.start()
        worker = harness.Process("the worker", pathlib.Path(f"{topic}.log"))
        options = ["--commit-interval", interval, "--bootstrap-server", node.bootstrap]
        worker.launch([harness.milena_binary(), "tables", "sync", topic, *LAKE, *options])
        wait_until("the worker commits", lambda worker=worker: "committed 10 rows" in worker.output())
        produce(node, range(10, 20), topic)
        # Nothing shows that the worker has buffered them.
        time.sleep(2)
        worker.pause()
        restore(node)
        produce(node, range(100, 130), topic)
        worker.resume()
        if topic == "buffered":
            wait_until("the worker commits again", lambda worker=worker: "committed 30 rows" in worker.output())
            equal(values(topic), [*range(10), *range(100, 130)])
        else:
            wait_until("the table stops", lambda worker=worker: "it has other records before offset 20" in worker.output())
            equal(values(topic), list(range(20)))
        worker.kill()


def write_key(node: harness.Milena, topic: str, key: str, number: int, timestamp: int = 1) -> None:
    milena(node, "produce", topic, "--input", "json", stdin=json.dumps({"key": key, "value": number, "timestamp": timestamp}))


def create_compacted(node: harness.Milena, topic: str) -> None:
    settings = ["cleanup.policy=compact", "min.cleanable.dirty.ratio=0", "segment.ms=1"]
    milena(node, "topics", "create", topic, "-p", "1", *(f"--config={setting}" for setting in settings))


def compact_offset(node: harness.Milena, topic: str, offset: int) -> None:
    """Write 102 with the key `last`, until compaction has removed that key's record at the offset."""
    timestamps = itertools.count(1000, 1000)

    def is_removed() -> bool:
        write_key(node, topic, "last", 102, next(timestamps))
        return f'"offset":{offset},' not in milena(node, "consume", topic, "-e", "--output", "json")

    wait_until("compaction", is_removed)


def compacted_buffer(node: harness.Milena) -> None:
    topic = "superseded"
    create_compacted(node, topic)
    write_key(node, topic, "first", 0)
    worker = harness.Process("the worker", pathlib.Path(f"{topic}.log"))
    worker.launch([harness.milena_binary(), "tables", "sync", topic, *LAKE, "--commit-interval", "1h", "-b", node.bootstrap])
    wait_until("the worker commits", lambda: "committed 1 row" in worker.output())
    for number, key in enumerate(["last", "second", "last"], 1):
        write_key(node, topic, key, number)
    # Nothing shows that the worker has buffered them.
    time.sleep(2)
    worker.pause()
    node.stop()
    node.start()
    compact_offset(node, topic, 3)
    worker.resume()
    wait_until("the worker continues", lambda: 102 in values(topic))
    worker.stop()
    equal(values(topic)[:5], [0, 1, 2, 3, 102])


def compacted_source(node: harness.Milena) -> None:
    """Neither the leader epoch nor a timestamp shows this truncation, and compaction has removed the last row's record."""
    topic = "compacted"
    sync = ["tables", "sync", topic, *LAKE, "--until-end"]
    write = functools.partial(write_key, node, topic)
    create_compacted(node, topic)
    write("first", 0)
    node.stop()
    shutil.copytree(node.data_dir, "backup")
    node.start()
    write("second", 1)
    write("last", 2)
    has(milena(node, *sync), "committed 3 rows")
    restore(node)
    write("second", 101)
    write("last", 102)
    compact_offset(node, topic, 2)
    has(milena(node, *sync, status=1), "it has other records before offset 3", "--skip-gaps")
    milena(node, *sync, "--skip-gaps")
    equal(values(topic)[:5], [0, 1, 2, 101, 102])


def edited_rows(node: harness.Milena) -> None:
    """Compaction removes the last row's record, so the worker compares the row at offset 1, which an engine has edited."""
    for topic in ("narrowed", "erased"):
        sync = ["tables", "sync", topic, *LAKE, "--until-end"]
        create_compacted(node, topic)
        # Each row gets a file, which PyIceberg can drop without writing another.
        for number, key in enumerate(["first", "second", "last"]):
            write_key(node, topic, key, number)
            has(milena(node, *sync), "committed 1 row")
        compact_offset(node, topic, 2)
        table = DirectoryCatalog("engine").open(pathlib.Path("moving-lake", topic))
        if topic == "narrowed":
            table.update_schema().delete_column("kafka_key").commit()
            milena(node, *sync)
            equal(values(topic)[:4], [0, 1, 2, 102])
        else:
            table.delete("kafka_offset = 1")
            has(milena(node, *sync, status=1), "no row equals its record at offset 1", "--skip-gaps")
            milena(node, *sync, "--skip-gaps")
            equal(values(topic)[:3], [0, 2, 102])


def reused_schema_id(node: harness.Milena) -> None:
    def write(field: str, *numbers: int) -> None:
        schema = pathlib.Path("typed-value.avsc")
        schema.write_text(json.dumps({"type": "record", "name": "Row", "fields": [{"name": field, "type": "long"}]}))
        milena(node, "schemas", "register", schema)
        milena(node, "produce", "typed", "--value-schema", stdin="".join(json.dumps({field: number}) + "\n" for number in numbers))

    milena(node, "topics", "create", "typed", "-p", "1")
    node.stop()
    shutil.copytree(node.data_dir, "backup")
    node.overrides += ["milena.registry.enable=true", "milena.registry.listener=127.0.0.1:0"]
    node.start()
    write("lost", 1)
    worker = harness.Process("the worker", pathlib.Path("typed.log"))
    options = ["--skip-gaps", "--commit-interval", "100ms", "--bootstrap-server", node.bootstrap]
    worker.launch([harness.milena_binary(), "tables", "sync", "typed", *LAKE, *options])
    wait_until("the worker commits", lambda: "committed 1 row" in worker.output())
    worker.pause()
    restore(node)
    del node.overrides[-2:]
    write("new", 2, 3)
    worker.resume()
    wait_until("the worker commits again", lambda: "committed 2 rows" in worker.output())
    worker.stop()
    rows = pyiceberg(str(pathlib.Path("moving-lake", "typed").absolute())).to_pylist()
    equal({(row["lost"], row.get("new")) for row in rows}, {(1, None), (None, 2), (None, 3)})


def pass_deleted_records(node: harness.Milena, topic: str) -> None:
    """Let a running worker skip records of partition 1. The table gets only the last one, which is 1004."""
    worker = harness.Process("the worker", pathlib.Path(f"{topic}.log"))
    options = ["--skip-gaps", "--commit-interval", "100ms", "--bootstrap-server", node.bootstrap]
    milena(node, "produce", topic, "--partition", "1", stdin="1000\n")
    worker.launch([harness.milena_binary(), "tables", "sync", topic, *LAKE, *options])
    wait_until("the worker commits", lambda: 1000 in values(topic))
    worker.pause()
    # Lets the fetch expire that is waiting.
    time.sleep(2)
    milena(node, "produce", topic, "--partition", "1", stdin="1001\n1002\n1003\n1004\n")
    milena(node, "delete-records", "--topic", topic, "--partition", "1", "--offset", "4")
    worker.resume()
    wait_until("the worker passes the gap", lambda: 1004 in values(topic))
    worker.stop()


def replayed_source(node: harness.Milena) -> None:
    """Only the leader epoch shows these truncations, because the record of the last row returns unchanged."""
    now = int(time.time() * 1000)

    def replay(*numbers: int) -> None:
        records = "".join(json.dumps({"value": number, "timestamp": now}) + "\n" for number in numbers)
        milena(node, "produce", "replayed", "--partition", "0", "--input", "json", stdin=records)

    def restore_and_replay(*numbers: int) -> None:
        before = values("replayed")
        shutil.copytree("kept-backup", "backup")
        node.overrides.append("milena.deletion.hold=true")
        restore(node)
        node.overrides.pop()
        replay(*numbers)
        has(milena(node, *sync, status=1), "partition 0 was truncated", "--skip-gaps")
        equal(values("replayed"), before)
        milena(node, *sync, "--skip-gaps")
        # The epochs of a restore grow by one each second.
        time.sleep(2)

    sync = ["tables", "sync", "replayed", *LAKE, "--until-end"]
    milena(node, "topics", "create", "replayed", "-p", "2")
    replay(0)
    node.stop()
    shutil.copytree(node.data_dir, "kept-backup")
    node.start()
    replay(1, 2)
    has(milena(node, *sync), "committed 3 rows")
    restore_and_replay(100, 2, 3)
    equal(values("replayed"), [0, 1, 2, 2, 3, 100])
    # Neither of these gaps adds a row to partition 0, which must keep its epoch.
    restore_and_replay(100, 2, 3)
    pass_deleted_records(node, "replayed")
    restore_and_replay(200, 2, 3)
    equal(values("replayed"), [0, 1, 2, 2, 2, 3, 3, 100, 200, 1000, 1004])


def run() -> None:
    kafka = harness.Kafka(pathlib.Path("kafka").absolute())
    node = harness.Milena(pathlib.Path("successor").absolute())
    node.overrides.append("log.cleaner.backoff.ms=100")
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
        restore(node)
        has(sync(node, status=1), "it ends at offset 200, and the table at offset 210", "--skip-gaps")
        # These records have the leader epoch of the lost ones.
        produce(node, range(300, 320))
        has(sync(node, status=1), "it has other records before offset 210", "--skip-gaps")
        has(milena(node, "tables", "verify", "moving", *LAKE, status=1), "200 equal, 10 different")
        has(sync(node, "--skip-gaps"), "warning: moving: partition 0 was truncated")
        equal(values(), [*range(210), *range(300, 320)])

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
        # The log grows past its position, and its clients may remember a higher leader epoch than the log has.
        worker.pause()
        restore(node)
        produce(node, range(500, 520))
        worker.resume()
        wait_until("the worker continues", lambda: values()[-1] == 519)
        has(worker.output(), "truncat")
        equal(len(values()), len(set(values())), "the number of rows")
        equal(values()[-20:], list(range(500, 520)))
        worker.stop()

    with check("a running worker notices a restored source that has grown past its position in the same leader epoch"):
        returning_source(node)

    with check("a table gets the records that were replayed into a compacted topic after a restore without the hold"):
        compacted_source(node)

    with check("a running worker keeps its buffered rows if their records are compacted while it is disconnected"):
        compacted_buffer(node)

    with check("a table of a compacted topic continues after a dropped column, and with --skip-gaps after an erased row"):
        edited_rows(node)

    with check("a running worker notices that a restored registry has reused a schema id"):
        reused_schema_id(node)

    with check("a restore with the hold stops a table although the topic has its last row again"):
        replayed_source(node)

    with check("a table can be in Google Cloud Storage"):
        store = GoogleStorageMock(pathlib.Path("google").absolute())
        pathlib.Path("google.properties").write_text("\n".join(store.start()))
        lake = ["--warehouse", f"gs://{BUCKET}/lake", "--lake-config", "google.properties", "--bootstrap-server", node.bootstrap]
        milena(node, "topics", "create", "searched", "-p", "2")
        workers = [harness.Process(f"worker {index}", pathlib.Path(f"google-{index}.log")) for index in range(2)]
        for worker in workers:
            worker.launch([harness.milena_binary(), "tables", "sync", "searched", "--commit-interval", "100ms", *lake])
        for step in range(20):
            produce(node, range(step * 10, step * 10 + 10), "searched")
        wait_until(
            "the table has each record", lambda: "200 equal" in harness.milena("tables", "verify", "searched", *lake, status=None).text
        )
        for worker in workers:
            worker.stop()
        harness.milena("tables", "verify", "searched", *lake)
        equal(store.rejected_writes > 0, True, "whether a stale worker was fenced")
        store.stop()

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
