"""Runs Kafka's scripts and their `milena` equivalents with the same arguments, and compares the output.

Read-only commands run unchanged on both. For a command that changes state, WHO in the arguments is replaced so that each
implementation has its own resource. With `--server kafka`, this suite also tests the Rust clients against Apache Kafka.
"""
import difflib
import json
import os
import pathlib
import re
import shlex
import subprocess
import sys

from confluent_kafka import Producer, ShareConsumer

import harness
from checks import BOOTSTRAP, check, control, equal, finish, has, true
from harness import wait_until
from kafka_tools import JAVA, TOOLS

CLASSES = {
    "topics": "TopicCommand", "configs": "ConfigCommand", "acls": "AclCommand", "groups": "GroupsCommand",
    "consumer-groups": "consumer.group.ConsumerGroupCommand", "console-producer": "ConsoleProducer",
    "console-consumer": "consumer.ConsoleConsumer", "verifiable-producer": "VerifiableProducer",
    "verifiable-consumer": "VerifiableConsumer", "producer-perf-test": "ProducerPerformance",
    "consumer-perf-test": "ConsumerPerformance", "reassign-partitions": "reassign.ReassignPartitionsCommand",
    "get-offsets": "GetOffsetShell", "delete-records": "DeleteRecordsCommand", "log-dirs": "LogDirsCommand",
    "leader-election": "LeaderElectionCommand", "transactions": "TransactionsCommand", "features": "FeatureCommand",
    "metadata-quorum": "MetadataQuorumCommand", "broker-api-versions": "BrokerApiVersionsCommand", "cluster": "ClusterTool",
    "share-groups": "consumer.group.ShareGroupCommand", "dump-log": "DumpLogSegments", "metadata-shell": None,
}
# The names have equal length, so that column widths match.
OURS, THEIRS = "rust", "java"
DATA = pathlib.Path(os.environ["DATA_DIR"])
NUMBERS = r"-?\d+(\.\d+)?"

for script in CLASSES:
    pathlib.Path(f"kafka-{script}.sh").symlink_to(harness.milena_binary())


def command(who, line):
    script, *words = shlex.split(line.replace("WHO", who))
    server = [] if script == "dump-log" else ["--bootstrap-server", BOOTSTRAP]
    words = [*words, *server] if script == "cluster" else [*server, *words]
    return [f"./kafka-{script}.sh", *words] if who == OURS else [*JAVA, TOOLS + CLASSES[script], *words]


def output(who, line, stdin="", file=None, status=0):
    """Return the output of one implementation. `file` is written as JSON to the path FILE, which `line` may refer to."""
    pathlib.Path("FILE").write_text(json.dumps(file).replace("WHO", who))
    done = subprocess.run(command(who, line), input=stdin, capture_output=True, text=True, timeout=90)
    equal(done.returncode, status, f"status of {who} ({done.stderr[-300:]})")
    return done.stdout.replace(who, "WHO") if "WHO" in f"{line}{file}" else done.stdout


def plain(line):
    """Normalize whitespace and the order of JSON keys in a line."""
    begin = line.find('{"')
    if begin < 0:
        return re.sub(" +", " ", line).strip()
    value, end = json.JSONDecoder().raw_decode(line, begin)
    return plain(line[:begin]) + json.dumps(value, sort_keys=True) + plain(line[end:])


def same(line, *, varying="", in_order=True, **options):
    """Check that both implementations print the same lines, ignoring text that matches `varying`."""
    def lines(who):
        # Kafka's formatters for internal topics print no newline.
        text = "\n".join(map(plain, output(who, line, **options).replace("}{", "}\n{").splitlines()))
        found = [one for one in re.sub(varying, "", text).splitlines() if one]
        return found if in_order else sorted(found)

    with check("kafka-" + line.replace(f"{DATA}/", "")):
        differences = list(difflib.unified_diff(lines(THEIRS), lines(OURS), lineterm="", n=0))[2:]
        print(line, *differences, sep="\n", file=sys.stderr)
        true(not differences, "\n".join(differences))


def wait_for(line: str, part: str) -> None:
    wait_until(f"{line} prints {part}", lambda: part in harness.run(*command(OURS, line), status=None).stdout, seconds=60, every=0.1)


same("topics --create --topic WHO --partitions 2 --config message.timestamp.type=LogAppendTime")
same("topics --alter --topic WHO --partitions 3")
same("topics --list")
same("topics --describe --topic rust")
same("topics --describe --under-replicated-partitions")
same("configs --alter --entity-type topics --entity-name WHO --add-config segment.ms=600000,index.interval.bytes=100")
same("configs --describe --entity-type topics --entity-name rust", in_order=False)
same("configs --describe --all --topic rust", in_order=False)
same("configs --alter --user WHO --add-config producer_byte_rate=1000000")
same("configs --alter --user WHO --add-config SCRAM-SHA-256=[password=secret]")
same("configs --describe --entity-type users", in_order=False)
same("acls --add --allow-principal User:WHO --operation Read --topic guarded-WHO")
same("acls --list --topic guarded-rust")
same("acls --remove --force --allow-principal User:WHO --operation Read --topic guarded-WHO", varying="(?s)Removed ACLs.*")
same("acls --list")

# Equal output from both topics shows that both producers map keys to the same partitions.
same("console-producer --topic WHO --sync --reader-property parse.key=true --reader-property parse.headers=true",
     stdin="".join(f"from:Franz,number:{i}\tkey-{i}\tletter {i}\n" for i in range(30)))
EVERYTHING = " ".join(f"--formatter-property print.{part}=true" for part in ("key", "headers", "partition", "offset"))
same(f"console-consumer --topic WHO --command-property group.id=WHO --command-property auto.offset.reset=earliest --max-messages 30 {EVERYTHING}", in_order=False)
same("console-consumer --topic rust --partition 1 --offset 2 --max-messages 3 --formatter-property print.timestamp=true")
same("get-offsets --topic WHO")

with check("Kafka's consumer reads records that milena produced with each codec"):
    codecs = ["none", "gzip", "snappy", "lz4", "zstd"]
    for codec in codecs:
        output(OURS, f"console-producer --topic packed --compression-codec {codec}", stdin=f"{codec}\n" * 100)
    for who in (THEIRS, OURS):
        read = output(who, "console-consumer --topic packed --from-beginning --max-messages 500")
        equal(read.split(), [codec for codec in codecs for _ in range(100)])

for protocol in ("classic", "consumer"):
    reading = f"console-consumer --topic rust --group {protocol} --from-beginning --command-property group.protocol={protocol}"
    member = subprocess.Popen(command(OURS, f"{reading} --command-property auto.commit.interval.ms=100"), stdout=subprocess.PIPE)
    try:
        for _ in range(30):
            member.stdout.readline()
        for view in ("--state", "--members", "--members --verbose", "--offsets"):
            same(f"consumer-groups --describe --group {protocol} {view}", in_order=False)
    finally:
        member.terminate()
        member.wait(30)
same("consumer-groups --list --state --type", in_order=False)
same("groups --list", in_order=False)
same("groups --list --group-type classic --protocol consumer", in_order=False)
same("consumer-groups --validate-regex let.*")
same("consumer-groups --describe --group WHO", in_order=False)
same("consumer-groups --reset-offsets --group WHO --topic WHO --shift-by -2 --execute", in_order=False)
same("consumer-groups --reset-offsets --group WHO --topic WHO --to-earliest --dry-run --export", in_order=False)
same("consumer-groups --delete-offsets --group WHO --topic WHO:0")
same("consumer-groups --delete --group WHO")

same("share-groups --reset-offsets --group queue-WHO --topic WHO --to-earliest --execute", in_order=False)
worker = ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": "queue-rust"})
try:
    worker.subscribe([OURS])
    with check("a share consumer starts at the offsets that were reset"):
        true(any(worker.poll(1) for _ in range(60)), "no record arrived")
        worker.commit_sync(30.0)
    for view in ("--state --verbose", "--members --verbose"):
        same(f"share-groups --describe --group queue-rust {view}")
    with check("a share group with members is not deleted, nor is a group of another type"):
        for group in ("queue-rust", "classic"):
            equal(output(OURS, f"share-groups --delete --group {group}", status=1), "")
finally:
    worker.close()
wait_for("share-groups --describe --group queue-rust --state", "Empty")
same("share-groups --describe --all-groups --verbose")
same("share-groups --list --state", in_order=False)
same("groups --list --share", in_order=False)
same("share-groups --delete-offsets --group queue-WHO --topic WHO")
same("share-groups --delete --group queue-WHO")

writer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": "writer"})
writer.init_transactions(60)
for end in (writer.abort_transaction, writer.commit_transaction):
    writer.begin_transaction()
    writer.produce("rust", end.__name__, partition=0)
    writer.flush(30)
    end(30)
wait_for("transactions list", "CompleteCommit")
same("transactions list")
same("transactions describe --transactional-id writer", varying=r"(?<=\d{13})\s+\d+")
same("transactions describe-producers --topic rust --partition 0", in_order=False)
same("transactions find-hanging --broker-id 1")
same("console-consumer --topic rust --from-beginning --max-messages 31 --isolation-level read_committed", in_order=False)

FIRST = "0" * 20
same(f"dump-log --print-data-log --files {DATA}/rust-0/{FIRST}.log")
same(f"dump-log --files {DATA}/rust-0/{FIRST}.txnindex")
same(f"dump-log --offsets-decoder --files {DATA}/__consumer_offsets-0/{FIRST}.log", varying='"classicMemberMetadata": null, ')
same(f"dump-log --transaction-log-decoder --files {DATA}/__transaction_state-0/{FIRST}.log")
for topic, formatter in [("consumer_offsets", "Offsets"), ("consumer_offsets", "GroupMetadata"), ("transaction_state", "TransactionLog")]:
    same(f"console-consumer --topic __{topic} --partition 0 --offset 0 --max-messages 7 --formatter {TOOLS}consumer.{formatter}MessageFormatter")

same("log-dirs --describe --topic-list packed", varying=r', "(total|usable)Bytes": \d+')
same("delete-records --offset-json-file FILE", file={"version": 1, "partitions": [{"topic": "WHO", "partition": 1, "offset": 2}]})
same("get-offsets --topic WHO --time earliest")
MOVE = {"version": 1, "partitions": [{"topic": "WHO", "partition": 0, "replicas": [1]}]}
same("reassign-partitions --generate --broker-list 1 --topics-to-move-json-file FILE", file={"version": 1, "topics": [{"topic": "WHO"}]})
same("reassign-partitions --execute --reassignment-json-file FILE", file=MOVE)
same("reassign-partitions --verify --reassignment-json-file FILE", file=MOVE)
same("reassign-partitions --list")
same("leader-election --election-type preferred --topic WHO --partition 0")
same("features describe", varying=r"Epoch: \d+")
same("metadata-quorum describe --status", varying=r"HighWatermark: +\d+")
same("metadata-quorum describe --replication", varying=r"(?<=\t)\d+ *")
same("cluster cluster-id")
same("cluster list-endpoints")
# Each tool lists only the APIs that it knows.
same("broker-api-versions", varying=r"(?s)ListOffsets.*")

same("verifiable-producer --topic numbers-WHO --max-messages 3", varying=r'(timestamp|avg_throughput)": [\d.]+')
same("verifiable-consumer --topic numbers-WHO --group-id numbers-WHO --max-messages 3", varying=r'.*shutdown_requested.*|timestamp": \d+')
same("producer-perf-test --topic load-WHO --num-records 1000 --record-size 100 --throughput -1", varying=NUMBERS)
same("consumer-perf-test --topic load-WHO --num-records 1000", varying=NUMBERS)
same("producer-perf-test --topic keys-WHO --num-records 9 --payload-monotonic --throughput -1 --transactional-id WHO --warmup-records 2 "
     "--key-distribution range --record-key-range 4 --command-property acks=all linger.ms=1", varying=f"(?m)^(Warmup|In steady).*|{NUMBERS}")
same(f"console-consumer --topic keys-WHO --from-beginning --max-messages 9 --isolation-level read_committed {EVERYTHING}")
same("consumer-perf-test --include keys-WHO.* --num-records 9 --show-detailed-stats --reporting-interval 60000", varying=r"(?m)^\d.*")

with check("consuming a single partition commits no offsets for the configured group"):
    output(OURS, "console-consumer --topic packed --partition 0 --offset 8 --max-messages 1 --command-property group.id=bystander")
    true("bystander" not in output(OURS, "consumer-groups --list"), "the group has offsets")

with check("a file with a byte order mark is read"):
    pathlib.Path("marked.json").write_text('{"partitions": [{"topic": "rust", "partition": 2, "offset": 1}]}', encoding="utf-16")
    has(output(OURS, "delete-records --offset-json-file marked.json"), "low_watermark: 1")

with check("an interrupted perf test leaves no transaction open"):
    slowly = "--num-records 9999 --record-size 1 --throughput 50 --transactional-id cut --transaction-duration-ms 50000"
    with subprocess.Popen(command(OURS, f"producer-perf-test --topic rust {slowly}"), stdout=subprocess.DEVNULL) as load:
        wait_for("transactions describe --transactional-id cut", "Ongoing")
        load.terminate()
    has(output(OURS, "transactions describe --transactional-id cut"), "Abort")

with check("kafka-metadata-shell browses the running cluster"):
    has(output(OURS, "metadata-shell ls /brokers/topics"), "packed")
    has(output(OURS, "metadata-shell cat /brokers/ids/1"), BOOTSTRAP.split(":")[1])

same("topics --delete --topic WHO")
control("stop")
same(f"dump-log --files {DATA}/packed-0/{500:020}.snapshot", in_order=False)
for index in ("index", "timeindex"):
    same(f"dump-log --index-sanity-check --files {DATA}/load-java-0/{FIRST}.{index}")
    same(f"dump-log --files {DATA}/load-java-0/{FIRST}.{index}")
finish()
