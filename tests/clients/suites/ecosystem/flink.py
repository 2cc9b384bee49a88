"""A Flink job copies a topic with an exactly-once sink, while a broker and then the job itself are killed.

The job dies between a checkpoint and the commit of its transaction. The restored job has to commit that transaction on a new
connection with the stored producer id and epoch, and to abort the transactions of a task that no longer exists.
"""
import pathlib

from confluent_kafka import IsolationLevel

from checks import check, equal, finish, true
from programs import Program, Reader, Writer
from support import Cluster, announce, eventually, jar_version, java, lines_of, same_sequence, started


def start_job(*arguments: str) -> Program:
    return started("flink", java("--add-opens=java.base/java.util=ALL-UNNAMED", "CopyJob", *arguments))


def catch_up(more: int = 20) -> None:
    count = writer.count + more
    eventually(f"{count} invoices are committed", lambda: reader.counts["invoices"] >= count, program=job)


def verify(invoices: list[bytes], count: int) -> None:
    """Check that the invoices contain the first `count` orders or more, without gaps, duplicates or reordering."""
    true(len(invoices) >= count, f"{len(invoices)} invoices for {count} orders")
    for partition in (0, 1):
        copied = [value for value in invoices if int(value) % 2 == partition]
        same_sequence(copied, writer.written[partition][:len(copied)], f"the copies of partition {partition}")


announce("Apache Flink", f"{jar_version('flink-clients')}, connector {jar_version('flink-connector-kafka')}")
server = Cluster()
server.create("orders", 2)
server.create("invoices", 1)
writer, reader = Writer("orders", 2, lambda number: str(number).encode(), every=0.05), Reader(["invoices"], 1)
writer.start()
reader.start()
job = start_job("2")

with check("an exactly-once job copies a topic while a broker is killed"):
    catch_up()
    before_kill = writer.count
    server.kill_leader("invoices", catch_up)
    verify([value for _, value in reader.records["invoices", 0]], before_kill)

with check("a killed job is restored with fewer tasks, and commits the transaction of its last checkpoint"):
    pathlib.Path("freeze").touch()
    eventually("the job is frozen", lambda: bool(lines_of("frozen")), program=job)
    pattern = f"checkpoints/*/chk-{lines_of('frozen')[0]}/_metadata"
    eventually("the checkpoint is complete", lambda: any(pathlib.Path().glob(pattern)), program=job)
    job.kill()
    true(server.ends("invoices", IsolationLevel.READ_COMMITTED) < server.ends("invoices"), "the job left no open transaction")
    pathlib.Path("freeze").unlink()
    job = start_job("1", next(pathlib.Path().glob(pattern)).resolve().as_uri())
    catch_up()
    writer.end()
    catch_up(more=0)
    live = [value for _, value in reader.end()["invoices", 0]]
    verify(live, writer.count)
    same_sequence(server.values("invoices")[0], live, "the invoices of a late consumer")

with check("the source commits its offsets to the consumer group"):
    eventually("the group's offsets", lambda: server.committed("invoicing", "orders"), server.ends("orders"), job)
    equal(sum(server.ends("orders")), writer.count, "the number of orders")

finish()
