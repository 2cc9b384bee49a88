"""Kafka Streams with `exactly_once_v2`: two instances count words, with a repartition topic, a state store and its
changelog.

The instances and the server (in a cluster, each broker) are killed in turn. Each word's counts must be 1, 2, 3 and so on,
without gaps or duplicates. `FAULTS` sets the number of kills and `SEED` their timing. The `streams-groups` suite runs
the same application with `GROUP_PROTOCOL=streams`, and adds the checks of streams_groups.py.
"""
import collections
import os
import random
import time

import streams_groups
from checks import check, equal, finish
from programs import IS_CLUSTER, JAVA, Program, Reader, Writer, create, read_all, restart, wait_until

LINES, COUNTS, PARTITIONS = "lines", "word-counts", 2
CHANGELOG = "words-counts-changelog"
WORDS_A_LINE, VOCABULARY = 3, 40
IS_STREAMS_GROUP = os.environ.get("GROUP_PROTOCOL") == "streams"
drawn = random.Random(int(os.environ.get("SEED", "1")))


def line(_):
    return " ".join(f"word{drawn.randrange(VOCABULARY)}" for _ in range(WORDS_A_LINE)).encode()


def instance(name):
    command = [*JAVA, "-cp", os.environ["STREAMS_CLASSES"], "WordCount", LINES, COUNTS, f"state-{name}"]
    if IS_STREAMS_GROUP:
        command += ["group.protocol=streams", streams_groups.endpoint_setting()]
    else:
        # A short session timeout lets the other instance take over quickly.
        command += ["session.timeout.ms=3000", "heartbeat.interval.ms=500"]
    return Program(f"instance-{name}", command)


def caught_up(more=50):
    """Wait until every word written so far, and `more` further lines, have been counted."""
    words = (writer.count + more) * WORDS_A_LINE
    wait_until(lambda: f"{words} counts, {reader.counts}", lambda: reader.counts[COUNTS] >= words, seconds=120)


def counts(found, topic):
    """Return the counts of each word in arrival order."""
    by_word = collections.defaultdict(list)
    for partition in range(PARTITIONS):
        for word, count in found[topic, partition]:
            by_word[word.decode()].append(int.from_bytes(count, "big"))
    return by_word


for topic in (LINES, COUNTS):
    create(topic, PARTITIONS)
instances = [instance("one"), instance("two")]
writer, reader = Writer(LINES, PARTITIONS, line, every=0.01), Reader([COUNTS], PARTITIONS)
for one in (writer, reader, *instances):
    one.start()

with check("the word count makes progress after every kill"):
    caught_up()
    for turn in range(int(os.environ.get("FAULTS", "4" if IS_CLUSTER else "3"))):
        time.sleep(drawn.random())
        if turn % 2:
            restart(turn // 2 % 3 + 1 if IS_CLUSTER else None)
        else:
            killed = instances[turn // 2 % 2]
            killed.kill()
            killed.start()
        caught_up()
    writer.end()
    caught_up(more=0)

expected = collections.Counter(word for lines in writer.written.values() for line in lines for word in line.decode().split())
live, late = reader.end(), read_all([COUNTS, CHANGELOG], PARTITIONS, WORDS_A_LINE * writer.count)
if IS_STREAMS_GROUP:
    streams_groups.check_all(instances, expected, CHANGELOG)
for one in instances:
    one.kill()
for found, who in ((live, "a live consumer"), (late, "a late consumer")):
    with check(f"each occurrence of a word is counted exactly once, for {who}"):
        for word, counted in sorted(counts(found, COUNTS).items()):
            equal(counted, list(range(1, expected[word] + 1)), word)
        equal(len(counts(found, COUNTS)), len(expected), "words")

with check("the changelog ends with the same counts"):
    equal({word: counted[-1] for word, counted in counts(late, CHANGELOG).items()}, dict(expected))

finish()
