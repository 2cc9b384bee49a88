"""Kafka's command-line tools against a broker: each one succeeds, or fails with a clear message."""
import json
import os
import pathlib
import subprocess

from checks import BOOTSTRAP, SERVER, Skip, check, equal, finish, has, true
from kafka_tools import JAVA, TOOLS, tool

TOPIC = "tools.topic"


def configs(*arguments, status=0):
    return tool(TOOLS + "ConfigCommand", *arguments, status=status)


with check("kafka-topics: create, describe, list, add partitions"):
    tool(TOOLS + "TopicCommand", "--create", "--topic", TOPIC, "--partitions", "2", "--config", "retention.ms=3600000")
    has(tool(TOOLS + "TopicCommand", "--describe", "--topic", TOPIC), "PartitionCount: 2", "retention.ms=3600000")
    tool(TOOLS + "TopicCommand", "--alter", "--topic", TOPIC, "--partitions", "3")
    has(tool(TOOLS + "TopicCommand", "--alter", "--topic", TOPIC, "--partitions", "2", status=1),
        "would not be an increase")
    has(tool(TOOLS + "TopicCommand", "--list"), TOPIC)

with check("kafka-console-producer, and kafka-console-consumer of one partition"):
    tool(TOOLS + "ConsoleProducer", "--topic", TOPIC, "--compression-codec", "zstd", "--sync",
         "--reader-property", "parse.key=true", "--reader-property", "key.separator=:",
         stdin="".join(f"k{i}:v{i}\n" for i in range(20)))
    read = ""
    for partition in range(3):
        read += tool(TOOLS + "consumer.ConsoleConsumer", "--topic", TOPIC, "--partition", str(partition),
                     "--offset", "earliest", "--timeout-ms", "3000")
    equal(sorted(line for line in read.splitlines() if line.startswith("v")), sorted(f"v{i}" for i in range(20)))

def groups(*arguments, status=0):
    return tool(TOOLS + "consumer.group.ConsumerGroupCommand", *arguments, status=status)


def console_group(group, protocol):
    """Start a console consumer that reads the whole topic as a group member and runs until it is stopped."""
    command = [*JAVA, TOOLS + "consumer.ConsoleConsumer", "--bootstrap-server", BOOTSTRAP, "--topic", TOPIC, "--group", group,
               "--from-beginning", "--command-property", f"group.protocol={protocol}", "--timeout-ms", "120000",
               "--command-property", "auto.commit.interval.ms=200"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)


for protocol in ("classic", "consumer"):
    with check(f"kafka-console-consumer in a group, kafka-consumer-groups: {protocol} protocol"):
        group = f"tools-{protocol}"
        consumer = console_group(group, protocol)
        read = [consumer.stdout.readline().strip() for _ in range(20)]
        equal(sorted(read), sorted(f"v{i}" for i in range(20)))
        has(groups("--list", "--state", "--type"), group, "Stable", protocol.capitalize())
        told = groups("--describe", "--group", group, "--state")
        has(told, "Stable", "1")
        told = groups("--describe", "--group", group, "--members", "--verbose")
        has(told, "/127.0.0.1", f"{TOPIC}:0,1,2")
        told = groups("--describe", "--group", group, "--offsets")
        has(told, "CONSUMER-ID", "/127.0.0.1")
        rows = [line.split() for line in told.splitlines() if line.startswith(group)]
        equal(sorted(row[2] for row in rows), ["0", "1", "2"], "partitions")
        has(groups("--delete", "--group", group), "is not empty" if SERVER == "kafka" else "not empty")
        consumer.terminate()
        consumer.wait(60)
        told = groups("--describe", "--group", group, "--offsets")
        rows = [line.split() for line in told.splitlines() if line.startswith(group)]
        equal([row[3] for row in rows], [row[4] for row in rows], "the committed offsets, compared with the log end offsets")
        equal(sum(int(row[3]) for row in rows), 20, "the sum of committed offsets")
        equal([row[5] for row in rows], ["0", "0", "0"], "lag")
        told = groups("--reset-offsets", "--group", group, "--topic", TOPIC, "--to-earliest", "--execute")
        rows = [line.split() for line in told.splitlines() if line.startswith(group)]
        equal([row[3] for row in rows], ["0", "0", "0"], "reset")
        has(groups("--delete-offsets", "--group", group, "--topic", TOPIC), "Successful")
        has(groups("--delete", "--group", group), "was successful")
        true(group not in groups("--list"), "still listed")

with check("kafka-groups lists every group type"):
    consumer = tool(TOOLS + "GroupsCommand", "--list")
    has(consumer, "GROUP")

with check("kafka-get-offsets, kafka-delete-records"):
    def offsets(time):
        lines = tool(TOOLS + "GetOffsetShell", "--topic", TOPIC, "--time", time).split()
        return [int(line.rsplit(":", 1)[1]) for line in lines]
    ends = offsets("latest")
    equal((sum(ends), offsets("earliest")), (20, [0, 0, 0]))
    largest = ends.index(max(ends))
    wanted = {"version": 1, "partitions": [{"topic": TOPIC, "partition": largest, "offset": 1}]}
    pathlib.Path("delete.json").write_text(json.dumps(wanted))
    has(tool(TOOLS + "DeleteRecordsCommand", "--offset-json-file", "delete.json"), "low_watermark: 1")
    equal(offsets("earliest")[largest], 1)

with check("kafka-configs: topics, brokers, defaults of all brokers, loggers"):
    configs("--alter", "--entity-type", "topics", "--entity-name", TOPIC, "--add-config",
            "cleanup.policy=[delete,compact],segment.ms=60000")
    has(configs("--describe", "--entity-type", "topics", "--entity-name", TOPIC), "cleanup.policy=delete,compact")
    configs("--alter", "--entity-type", "topics", "--entity-name", TOPIC, "--delete-config", "cleanup.policy")
    broker = ["--entity-type", "brokers", "--entity-name", "1"]
    configs("--alter", *broker, "--add-config", "log.retention.ms=99999999")
    has(configs("--describe", *broker), "DYNAMIC_BROKER_CONFIG:log.retention.ms=99999999")
    configs("--alter", *broker, "--delete-config", "log.retention.ms")
    has(configs("--alter", *broker, "--add-config", "log.dirs=/elsewhere", status=1),
        "Cannot update these configs dynamically")
    configs("--alter", "--entity-type", "brokers", "--entity-default", "--add-config", "message.max.bytes=2000000")
    has(configs("--describe", "--entity-type", "brokers", "--entity-default"), "message.max.bytes=2000000")
    has(configs("--describe", "--entity-type", "brokers", "--entity-name", "1", "--all"), "listeners=", "node.id=1")
    loggers = ["--entity-type", "broker-loggers", "--entity-name", "1"]
    logger = "milena.api" if SERVER == "milena" else "kafka.server.KafkaApis"
    configs("--alter", *loggers, "--add-config", f"{logger}=DEBUG")
    has(configs("--describe", *loggers), f"{logger}=DEBUG")
    configs("--alter", *loggers, "--delete-config", logger)

with check("kafka-configs: configs that Milena cannot change at run time are rejected"):
    if SERVER != "milena":
        raise Skip("Kafka can change this config at run time")
    has(configs("--alter", "--entity-type", "brokers", "--entity-default", "--add-config", "sasl.enabled.mechanisms=PLAIN", status=1),
        "Cannot update these configs dynamically: [sasl.enabled.mechanisms]")



def reassign(*arguments, directory=None, status=0):
    """Run kafka-reassign-partitions. With `directory`, the plan moves every partition of the topic to that log directory."""
    if directory:
        partitions = [{"topic": TOPIC, "partition": index, "replicas": [1], "log_dirs": [directory]} for index in range(3)]
        pathlib.Path("reassign.json").write_text(json.dumps({"version": 1, "partitions": partitions}))
        arguments += ("--reassignment-json-file", "reassign.json")
    return tool(TOOLS + "reassign.ReassignPartitionsCommand", *arguments, status=status)


def partitions_by_directory():
    told = json.loads(tool(TOOLS + "LogDirsCommand", "--describe", "--topic-list", TOPIC).splitlines()[-1])
    return {directory["logDir"]: len(directory["partitions"]) for directory in told["brokers"][0]["logDirs"]}


with check("kafka-reassign-partitions moves replicas between log directories, kafka-log-dirs shows them"):
    data = os.environ["DATA_DIR"]
    has(reassign("--execute", directory=f"{data}-more"), f"Successfully started moving log directory to {data}-more")
    has(reassign("--verify", directory=f"{data}-more"), f"Reassignment of replica {TOPIC}-0-1 completed successfully")
    equal(partitions_by_directory(), {data: 0, f"{data}-more": 3})
    # At one byte per second, this move runs until it is cancelled, which also clears the throttle.
    reassign("--execute", "--replica-alter-log-dirs-throttle", "1", directory=data)
    has(reassign("--cancel", directory=data), "None of the specified partition reassignments are active")
    has(reassign("--list"), "No partition reassignments found")
    reassign("--execute", directory=data)
    has(reassign("--verify", directory=data), f"Reassignment of replica {TOPIC}-2-1 completed successfully")
    equal(partitions_by_directory(), {data: 3, f"{data}-more": 0})
    has(configs("--describe", "--entity-type", "brokers", "--entity-name", "1"), "Dynamic configs for broker 1 are:\n")

with check("kafka-leader-election"):
    tool(TOOLS + "LeaderElectionCommand", "--election-type", "preferred", "--all-topic-partitions")
    has(tool(TOOLS + "LeaderElectionCommand", "--election-type", "unclean", "--topic", TOPIC, "--partition", "0"),
        "Valid replica already elected")

with check("kafka-metadata-quorum, kafka-cluster, kafka-broker-api-versions"):
    has(tool(TOOLS + "MetadataQuorumCommand", "describe", "--status"), "LeaderId:               1")
    has(tool(TOOLS + "MetadataQuorumCommand", "describe", "--replication"), "Leader")
    has(tool(TOOLS + "ClusterTool", "cluster-id", "--bootstrap-server", BOOTSTRAP, server=False), "Cluster ID: ")
    has(tool(TOOLS + "ClusterTool", "list-endpoints", "--bootstrap-server", BOOTSTRAP, server=False), "unfenced")
    has(tool(TOOLS + "ClusterTool", "unregister", "--id", "7", "--bootstrap-server", BOOTSTRAP, server=False, status=1),
        "Broker ID 7 is not currently registered")
    has(tool(TOOLS + "BrokerApiVersionsCommand"), "Produce(0): 0 to 13 [usable: 13]", "Fetch(1): 4 to 18")

with check("kafka-features: describe, upgrade to a release"):
    has(tool(TOOLS + "FeatureCommand", "describe"), "metadata.version", "FinalizedVersionLevel: 4.4-IV2")
    has(tool(TOOLS + "FeatureCommand", "upgrade", "--release-version", "4.4"), "metadata.version was upgraded to 33")
    has(tool(TOOLS + "FeatureCommand", "downgrade", "--release-version", "4.3", status=1),
        "Refusing to perform the requested downgrade")

with check("kafka-transactions: none to list, no hanging ones, producers of a partition"):
    equal(tool(TOOLS + "TransactionsCommand", "list").split(),
          ["TransactionalId", "Coordinator", "ProducerId", "TransactionState"])
    tool(TOOLS + "TransactionsCommand", "find-hanging", "--broker-id", "1")
    has(tool(TOOLS + "TransactionsCommand", "describe-producers", "--topic", TOPIC, "--partition", str(largest)),
        "ProducerId", "None")

with check("kafka-acls, kafka-configs of users, clients and ips: there are none"):
    has(tool(TOOLS + "AclCommand", "--list", status=1), "SecurityDisabledException: No Authorizer is configured")
    for entity in ("users", "clients", "ips"):
        equal(configs("--describe", "--entity-type", entity).strip(), "")

with check("kafka-dump-log"):
    # The log was moved after its first record was deleted, so it starts after that record.
    log, = (pathlib.Path(os.environ["DATA_DIR"]) / f"{TOPIC}-{largest}").glob("*.log")
    told = tool(TOOLS + "DumpLogSegments", "--deep-iteration", "--print-data-log", "--files", str(log), server=False)
    has(told, "isvalid: true", "compresscodec: zstd", "payload: v")

with check("kafka-topics: delete"):
    tool(TOOLS + "TopicCommand", "--delete", "--topic", TOPIC)
    true(TOPIC not in tool(TOOLS + "TopicCommand", "--list"), "it is still listed")

finish()
