"""Chooses the values of a request. Most are what a client with some state would send, and the others are extreme."""
import base64
import dataclasses
import math
import random
import struct
import time
from collections.abc import Iterator
from typing import Any

from messages import Api, Field, Message
from wire import batch_of, many, text, varint

TOPICS = ["t0", "t1", "t2", "t3"]
INTERNAL_TOPICS = ["__consumer_offsets", "__transaction_state", "__share_group_state"]
TOPIC, BROKER, CLIENT_METRICS, GROUP = 2, 4, 16, 32
UNKNOWN_TOPIC, OUT_OF_ORDER_SEQUENCE, MEMBER_ID_REQUIRED, UNKNOWN_TOPIC_ID = 3, 45, 79, 100
# The requests that a client sends next, by its last request and that request's error code.
REACTIONS = {
    ("JoinGroup", MEMBER_ID_REQUIRED): ["JoinGroup"], ("JoinGroup", 0): ["SyncGroup"], ("SyncGroup", 0): ["Heartbeat", "OffsetCommit"],
    ("Produce", UNKNOWN_TOPIC): ["CreateTopics"], ("Produce", UNKNOWN_TOPIC_ID): ["CreateTopics", "Metadata"],
    ("Produce", OUT_OF_ORDER_SEQUENCE): ["InitProducerId"], ("AddOffsetsToTxn", 0): ["TxnOffsetCommit"],
    ("InitializeShareGroupState", 0): ["ReadShareGroupState", "WriteShareGroupState", "ShareFetch"],
}
FREQUENT_KEYS = {TOPIC: ["cleanup.policy", "remote.storage.enable", "local.retention.ms", "delete.retention.ms"],
                 GROUP: ["share.auto.offset.reset"]}
CONFIG_VALUES = {
    "cleanup.policy": ["compact", "compact", "compact,delete", "delete", ""], "compression.type": ["gzip", "lz4", "zstd", "producer"],
    "message.timestamp.type": ["LogAppendTime", "CreateTime"], "remote.storage.enable": ["true", "true", "false"],
    "share.auto.offset.reset": ["earliest", "by_duration:PT1S", "by_duration:P100000000000D"], "share.isolation.level": ["read_committed"],
}
BITS = {"int8": 8, "int16": 16, "int32": 32, "int64": 64}
STRINGS = ["", " ", ".", "..", "*", "a/b", "a,b", "a:b", "a=b", "\0", "a\nb", "é" * 200, "x" * 249, "x" * 250, "x" * 32767, "é" * 16383,
           "-1", "0", "(", "(a*)*b", "a{1000}", "<b>", "${env:HOME}", "NaN", "true", "[]"]
TOPIC_FIELDS = {"Name", "Topic", "TopicName", "TopicNames", "SubscribedTopicNames", "SourceTopics", "SinkTopic"}
# A default quota would apply to the suite's own connections.
NEVER_NULL = {"EntityName"}


def extreme_integer(chance: random.Random, bits: int, near: int) -> int:
    top = 1 << bits - 1
    value = chance.choice([0, 1, -1, -2, 2, 3, 7, 100, top - 1, top - 1, top - 2, -top, -top + 1, top >> 1, top // 1000, near + 1, near - 1,
                           chance.randrange(-top, top)])
    return max(-top, min(top - 1, value))


def leaves(message: Any) -> Iterator[tuple[str, Any]]:
    """Yield the names and values of all fields, at any depth."""
    if isinstance(message, list):
        for element in message:
            yield from leaves(element)
    elif isinstance(message, dict):
        for name, value in message.items():
            yield name, value
            yield from leaves(value)


@dataclasses.dataclass
class Shared:
    """What all clients know of the cluster."""

    brokers: list[int]
    directories: list[str]
    # The keys and default values of each type of resource.
    configs: dict[int, dict[str, str | None]]
    # A current group of each kind.
    groups: dict[str, str] = dataclasses.field(default_factory=dict)
    topic_ids: dict[str, bytes] = dataclasses.field(default_factory=dict)


class Client:
    """A member of one group that also produces, with the ids and epochs from its responses."""

    def __init__(self, chance: random.Random, shared: Shared, number: int, kind: str) -> None:
        self.chance = chance
        self.shared = shared
        self.kind = kind
        self.number = number
        self.move(0)
        self.name = f"{kind}-client-{number}"
        self.member = "" if kind == "classic" else base64.urlsafe_b64encode(chance.randbytes(16)).decode()[:22]
        self.members = [self.member]
        self.epoch = self.share_epoch = self.sequence = self.pending = self.offset = self.subscription = 0
        self.producer = (-1, -1)
        self.session = (0, 0)
        self.instance = bytes(16)
        self.acquired = (0, 0)
        self.assigned: Message = {}
        self.resource = TOPIC
        self.key = ""
        self.oddness = 0.0
        # The requests with which a client reacts to its last response.
        self.reactions: list[str] = []

    def move(self, period: int) -> None:
        """Change to another group and topic. Odd values can make a group unusable for as long as a session timeout."""
        self.group = f"{self.kind}-{period}-{self.number % 2}"
        self.topic = TOPICS[(period + self.number % 2) % len(TOPICS)]
        self.shared.groups[self.kind] = self.group

    def request(self, api: Api) -> Message:
        self.oddness = self.chance.choice([0, 0, 0.03, 0.1, 0.3])
        self.resource = self.chance.choice([TOPIC, TOPIC, GROUP, BROKER, CLIENT_METRICS]) if "Configs" in api.name else TOPIC
        return self.structure(api, "", api.request)

    def is_odd(self) -> bool:
        return self.chance.random() < self.oddness

    def structure(self, api: Api, parent: str, fields: tuple[Field, ...]) -> Message:
        return {field.name: self.field(api, parent, field) for field in fields}

    def field(self, api: Api, parent: str, field: Field) -> Any:
        if self.is_odd():
            if field.is_nullable and field.name not in NEVER_NULL and self.chance.random() < 0.3:
                return None
            if field.is_array:
                return [self.element(api, parent, field) for _ in range(self.chance.choice([0, 2, 2, 3, 5]))]
            return self.element(api, parent, field, is_odd=True)
        whole = self.usual_wholes(api, parent)
        if field.name in whole and (whole[field.name] is not None or field.is_nullable):
            return whole[field.name]
        return [self.element(api, parent, field)] if field.is_array else self.element(api, parent, field)

    def element(self, api: Api, parent: str, field: Field, is_odd: bool = False) -> Any:
        if field.type[0].isupper():
            return self.structure(api, field.name, field.fields)
        usual = self.usual(api, parent, field)
        if not is_odd and not (field.is_array and self.is_odd()):
            return usual
        if field.type in BITS:
            return extreme_integer(self.chance, BITS[field.type], usual)
        if field.type == "string":
            # An arbitrary broker id or configuration key could change the listeners that the suite uses.
            is_fixed = self.resource == BROKER and field.name != "Value"
            return usual if is_fixed else self.chance.choice([*STRINGS, *self.other_names(api, field)])
        if field.type == "uuid":
            return self.chance.choice([bytes(16), bytes(15) + b"\1", self.chance.randbytes(16), *self.shared.topic_ids.values()])
        if field.type in ("bytes", "records"):
            return self.chance.choice([b"", usual[:self.chance.randrange(len(usual) + 1)], usual * 2, self.chance.randbytes(20)])
        if field.type == "float64":
            return self.chance.choice([0, -1, 0.5, 1e-300, 1e300, math.inf, math.nan])
        return not usual if field.type == "bool" else self.chance.choice([0, 65535])

    def other_names(self, api: Api, field: Field) -> list[str]:
        if field.name.startswith("Group"):
            return list(self.shared.groups.values()) * 5
        if field.name in TOPIC_FIELDS and api.name not in ("CreateTopics", "CreatePartitions"):
            return INTERNAL_TOPICS + TOPICS * 5
        return self.members * 3

    def usual_wholes(self, api: Api, parent: str) -> Message:
        """Return the fields that a client usually leaves null or empty, or copies from a response."""
        absent = ["ForgottenTopicsData", "Assignments", "Cursor", "ClusterId", "SourceTopicRegex", "CopartitionGroups", "TopicConfigs",
                  "RepartitionSinkTopics", "RepartitionSourceTopics", "Deletions", "StatesFilter", "TypesFilter", "StateFilters"]
        if api.name == "SyncGroup":
            absent = []
        whole: Message = dict.fromkeys(absent, []) | dict.fromkeys(
            ["Cursor", "ClusterId", "GroupInstanceId", "InstanceId", "SubscribedTopicRegex", "ServerAssignor", "TransactionalIdPattern"])
        if api.name == "Metadata" and not parent:
            whole["Topics"] = [{"Name": name} for name in TOPICS]
        if api.name == "CreatePartitions":
            whole["Assignments"] = None
        if api.name == "DeleteTopics" and parent:
            whole["Name"] = None
        if api.name == "Produce" and not self.is_transactional:
            whole["TransactionalId"] = None
        if api.name.startswith("Share") and self.share_epoch == 0:
            whole["AcknowledgementBatches"] = []
        if api.name == "ConsumerGroupHeartbeat":
            whole["TopicPartitions"] = self.assigned.get("TopicPartitions", []) if self.epoch else []
        if api.name == "StreamsGroupHeartbeat" and not parent:
            whole |= {name: self.assigned.get(name, []) if self.epoch else [] for name in ("ActiveTasks", "StandbyTasks", "WarmupTasks")}
            whole |= dict.fromkeys(["Topology"] if self.epoch else ["TaskOffsets", "TaskEndOffsets"])
        return whole

    @property
    def is_transactional(self) -> bool:
        return self.kind in ("classic", "consumer")

    def usual(self, api: Api, parent: str, field: Field) -> Any:
        name = field.name.removeprefix("V3AndBelow")
        if field.type == "string":
            return self.usual_string(api, parent, name)
        if field.type == "uuid":
            return self.shared.topic_ids.get(self.topic, bytes(16)) if name == "TopicId" else self.instance
        if field.type == "records":
            return self.batch()
        if field.type == "bytes":
            subscription = struct.pack(">h", 0) + many([text(self.topic)]) + struct.pack(">i", -1)
            assignment = struct.pack(">h", 0) + many([text(self.topic) + many([struct.pack(">i", 0)])]) + struct.pack(">i", -1)
            return {"Metadata": subscription, "Assignment": assignment, "Metrics": b""}.get(name, bytes(32))
        if field.type == "bool":
            return name in ("Committed", "TransactionResult", "AllowReplicationFactorChange") or name.startswith("Include")
        return self.usual_number(api, parent, name)

    def usual_string(self, api: Api, parent: str, name: str) -> str:
        pick = self.chance.choice
        if parent == "Configs" and name == "Name":
            self.key = pick([*self.shared.configs[self.resource], *FREQUENT_KEYS.get(self.resource, []) * 4])
            return self.key
        if parent == "Configs":
            default = self.shared.configs[self.resource][self.key] or ""
            if default.lstrip("-").isdigit():
                return str(extreme_integer(self.chance, pick([32, 64]), int(default)))
            return pick(CONFIG_VALUES.get(self.key, [default, "true", "false", "0.0", "1.0", "*"]))
        if name == "ResourceName":
            return {TOPIC: self.topic, GROUP: self.group, BROKER: "", CLIENT_METRICS: "metrics"}[self.resource]
        if name == "Name" and parent in ("StateChangelogTopics", "RepartitionSourceTopics"):
            return f"{self.group}-{parent}"
        if name == "Name" and parent == "Protocols":
            return "range"
        if name in TOPIC_FIELDS:
            return "__cluster_metadata" if api.name == "DescribeQuorum" else self.topic
        if name.startswith("Group") and name != "GroupInstanceId" or name in ("Key", "CoordinatorKeys") and api.name == "FindCoordinator":
            return self.group
        if name == "MemberId":
            return pick(self.members) if parent == "Assignments" else self.member
        return pick({
            "ProtocolType": ["consumer"], "ProtocolName": ["range"], "SubtopologyId": ["0"], "Path": self.shared.directories,
            "Principal": ["User:a"], "PrincipalFilter": ["User:a"], "Host": ["*"], "HostFilter": ["*"], "ResourceNameFilter": TOPICS,
            "EntityType": ["user", "client-id"], "Key": ["producer_byte_rate", "request_percentage"], "ServerAssignor": ["range"],
        }.get(name, [self.name]))

    def usual_number(self, api: Api, parent: str, name: str) -> int:
        pick = self.chance.choice
        if name == "Partitions" and parent == "StateChangelogTopics":
            return 0
        if name in ("Partition", "Partitions", "PartitionIndex", "PartitionIndexes", "Index"):
            return pick([0] * 9 + [1])
        if name in ("GenerationId", "MemberEpoch", "GenerationIdOrMemberEpoch"):
            return self.epoch
        if name in ("BrokerIds", "Replicas"):
            return pick(self.shared.brokers)
        if name.endswith("Bytes"):
            return 1 if name == "MinBytes" else 10_000
        if name == "ResourceType" and "Configs" in api.name:
            return self.resource
        if name in ("FetchOffset", "CommittedOffset", "Offset", "StartOffset"):
            return pick([0, self.offset, self.offset // 2])
        return pick({
            "Acks": [1, -1], "ReplicaId": [-1], "ReplicaEpoch": [-1], "CurrentLeaderEpoch": [-1], "LastFetchedEpoch": [-1],
            "NodeId": [-1], "RetentionTimeMs": [-1], "DurationFilter": [-1], "ReplicationFactor": [-1], "NumPartitions": [2],
            "Count": [3], "IsolationLevel": [0, 1], "Timestamp": [-1, -2, -3, -4, 0], "TimeoutMs": [1000], "timeoutMs": [1000],
            "SessionTimeoutMs": [3000], "RebalanceTimeoutMs": [20], "TransactionTimeoutMs": [2000], "MaxWaitMs": [0, 5],
            "ProducerId": [self.producer[0]], "ProducerEpoch": [self.producer[1]], "SessionId": [self.session[0]],
            "SessionEpoch": [self.session[1]], "ShareSessionEpoch": [self.share_epoch], "FirstOffset": [self.acquired[0]],
            "LastOffset": [self.acquired[1]], "AcknowledgeTypes": [1, 2, 3], "MaxRecords": [5], "BatchSize": [5],
            "SubscriptionId": [self.subscription], "Iterations": [4096], "Mechanism": [1], "Value": [1000], "EndpointType": [1],
            "ResponsePartitionLimit": [10], "ResourceType": [2], "ResourceTypeFilter": [2], "ResourceTypes": [2], "Operation": [3],
            "ResourcePatternType": [3], "PatternTypeFilter": [3], "PermissionType": [3], "DeliveryCount": [1], "NodeType": [1],
            "StateEpoch": [0, 1, 1 << 30], "KeyType": [0, 1], "ConfigOperation": [0, 0, 1],
        }.get(name, [0]))

    def batch(self) -> bytes:
        def number(usual: int, bits: int) -> int:
            return extreme_integer(self.chance, bits, usual) if self.is_odd() else usual

        records = []
        for index in range(self.chance.choice([1, 3])):
            value = self.chance.choice([varint(-1), varint(5) + b"value"])
            body = b"\0" + varint(number(0, 64)) + varint(index) + varint(1) + self.chance.choice([b"a", b"b"]) + value + b"\0"
            records.append(varint(len(body)) + body)
        producer = (number(self.producer[0], 64), number(self.producer[1], 16), number(self.sequence if self.producer[0] >= 0 else -1, 32))
        attributes = number(16 if self.is_transactional and self.producer[0] >= 0 else 0, 8)
        self.pending = len(records)
        return bytes(batch_of(b"".join(records), len(records), number(int(time.time() * 1000), 64), attributes, producer))

    def learn(self, api: Api, response: Message) -> None:
        """Take over the ids and epochs of a response, or start again after an error."""
        found = dict(leaves(response))
        error = response.get("ErrorCode", found.get("ErrorCode", 0))
        self.reactions += REACTIONS.get((api.name, error), [])
        if api.name == "Metadata":
            known = [it for it in response["Topics"] if it["Name"] in TOPICS and "TopicId" in it and not it["ErrorCode"]]
            self.shared.topic_ids |= {it["Name"]: it["TopicId"] for it in known}
        elif api.name == "JoinGroup" and self.kind == "classic":
            self.member = response["MemberId"] if error in (0, MEMBER_ID_REQUIRED) else ""
            self.epoch = response["GenerationId"]
            self.members = [it["MemberId"] for it in response["Members"]] or [self.member]
        elif api.name.lower() == f"{self.kind}groupheartbeat":
            self.epoch = 0 if error else max(response["MemberEpoch"], 0)
            tasks = {name: value for name, value in response.items() if name.endswith("Tasks") and value is not None}
            self.assigned |= response.get("Assignment") or tasks
        elif api.name in ("InitProducerId", "EndTxn") and not error and "ProducerId" in response:
            self.producer, self.sequence = (response["ProducerId"], response["ProducerEpoch"]), 0
        elif api.name == "InitProducerId":
            self.producer = (-1, -1)
        elif api.name == "Produce" and not error and "BaseOffset" in found:
            self.offset = found["BaseOffset"]
            self.sequence += self.pending
        elif api.name == "Fetch":
            session = response.get("SessionId", 0)
            self.session = (session, self.session[1] + 1 if session == self.session[0] else 1) if session and not error else (0, 0)
        elif api.name in ("ShareFetch", "ShareAcknowledge"):
            self.share_epoch = 0 if error else self.share_epoch + 1
            self.acquired = (found.get("FirstOffset", self.acquired[0]), found.get("LastOffset", self.acquired[1]))
        elif api.name == "GetTelemetrySubscriptions" and not error:
            self.instance = max(self.instance, response["ClientInstanceId"])
            self.subscription = response["SubscriptionId"]
