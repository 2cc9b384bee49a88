"""Spark reads and writes topics in a batch query, with Structured Streaming and with a DStream.

Spark's Kafka sink delivers at least once, so the word count is judged by the last value of each key.
"""
import collections
import os
import time

from checks import check, equal, finish
from programs import Program
from support import Cluster, announce, eventually, jar_version, java, lines_of, same_sequence, started

NOW_MS = int(time.time() * 1000)
EVENTS = [{"partition": number % 2, "key": f"key {number}".encode(), "value": f"event {number}".encode(),
           "headers": [("number", str(number).encode())], "timestamp": NOW_MS + number} for number in range(100)]
FIRST_RECENT = 61
words: collections.Counter[bytes] = collections.Counter()


def start_spark(*arguments: str) -> Program:
    opened = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("sun.nio.ch", "java.nio", "java.lang.invoke")]
    return started("spark", java(*opened, "SparkJobs", *arguments))


def write_words() -> None:
    first = words.total()
    values = [f"word{number * number % 23}".encode() for number in range(first, first + 200)]
    server.write("words", [{"value": value, "partition": number % 2} for number, value in enumerate(values)])
    words.update(values)


def count_more_words() -> None:
    write_words()
    eventually("the last counts", lambda: {it.key(): int(it.value()) for it in server.read("word-counts")[0]}, dict(words), spark)


os.environ.update(SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_HOSTNAME="localhost")
announce("Apache Spark", jar_version("spark-sql_2.13"))
server = Cluster()
for topic, partitions in (("events", 2), ("recent-events", 2), ("words", 2), ("word-counts", 1)):
    server.create(topic, partitions)
server.write("events", EVENTS)
spark = start_spark("batch", str(EVENTS[FIRST_RECENT]["timestamp"]))

with check("a batch query copies the records after a timestamp, with their headers"):
    eventually("the number of copies", lambda: sum(server.ends("recent-events")), len(EVENTS) - FIRST_RECENT, spark)
    for partition, copies in enumerate(server.read("recent-events")):
        expected = [(it["key"], it["value"], it["headers"]) for it in EVENTS[FIRST_RECENT:] if it["partition"] == partition]
        same_sequence([(it.key(), it.value(), it.headers()) for it in copies], expected, f"partition {partition}")

with check("Structured Streaming counts words exactly while a broker is killed"):
    count_more_words()
    write_words()
    server.kill_leader("words", count_more_words)

with check("a killed streaming query resumes from its checkpoint"):
    write_words()
    spark.kill()
    spark = start_spark("dstream")
    count_more_words()

with check("a DStream reads a topic in a consumer group and commits its offsets"):
    eventually("the group's offsets", lambda: server.committed("dstream", "events"), [50, 50], spark)
    equal(sorted(lines_of("dstream.txt")), sorted(event["value"].decode() for event in EVENTS), "the values")

finish()
