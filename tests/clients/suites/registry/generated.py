"""Seeded records of every type, sent in both directions between Milena's commands and the serializers of four languages.

Python compares its own values. The other languages have an echo program, which reads lines of
`FORMAT TOPIC HEX`, deserializes each record, serializes it again, and prints it as hex.
"""
import base64
import dataclasses
import datetime
import importlib
import json
import pathlib
import random
import sys
import uuid
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import harness
from checks import equal
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format
from readable import store, stored
from registry_node import Node

RECORDS = 60
# JavaScript's Avro library holds a long in a double.
LONG_BITS = 52
RANDOM = random.Random(1)
# A value in Python, and the same in Milena's JSON.
Pair = tuple[Any, Any]


def integer(bits: int, is_signed: bool = True) -> int:
    low, high = (-(1 << bits - 1), (1 << bits - 1) - 1) if is_signed else (0, (1 << bits) - 1)
    return RANDOM.choice([low, high, 0, RANDOM.randint(low, high), RANDOM.randint(0, 300)])


def fraction() -> float:
    return RANDOM.randint(-8000, 8000) / 8


def text() -> str:
    return "".join(RANDOM.choices('az09 "\\\n\t<&ýЖ中😀', k=RANDOM.randint(0, 8)))


def some(generate: Callable[[], Any]) -> list[Any]:
    return [generate() for _ in range(RANDOM.randint(0, 3))]


def same(value: Any) -> Pair:
    return value, value


def binary(size: int) -> Pair:
    value = RANDOM.randbytes(size)
    return value, value.decode("latin-1")


def moment(unit: str) -> datetime.datetime:
    time = datetime.datetime(1902, 1, 1) + datetime.timedelta(microseconds=RANDOM.randrange(1 << LONG_BITS))
    return time.replace(microsecond=time.microsecond // 1000 * 1000) if unit == "milliseconds" else time


def timed(kind: str, unit: str) -> Pair:
    time = moment(unit)
    return {"date": (time.date(), time.date().isoformat()),
            "time": (time.time(), time.time().isoformat(unit)),
            "local-timestamp": (time, time.isoformat(timespec=unit)),
            "timestamp": (time.replace(tzinfo=datetime.timezone.utc), time.isoformat(timespec=unit) + "Z")}[kind]


def avro_types() -> list[tuple[Any, Callable[[], Pair]]]:
    def logical(base: str, kind: str, suffix: str, unit: str) -> tuple[Any, Callable[[], Pair]]:
        return {"type": base, "logicalType": kind + suffix}, lambda: timed(kind, unit)

    def identifier() -> Pair:
        value = uuid.UUID(int=RANDOM.getrandbits(128))
        return value, str(value)

    def either() -> Pair:
        name, value = RANDOM.choice([("string", text()), ("long", integer(LONG_BITS)), ("boolean", True)])
        return value, {name: value}

    decimal = {"logicalType": "decimal", "precision": 18, "scale": 3}
    node = {"type": "record", "name": "Node", "fields": [{"name": "next", "type": ["null", "Node"]}]}
    return [
        ("null", lambda: same(None)), ("boolean", lambda: same(RANDOM.random() < 0.5)), ("int", lambda: same(integer(32))),
        ("long", lambda: same(integer(LONG_BITS))), ("float", lambda: same(fraction())), ("double", lambda: same(fraction())),
        ("string", lambda: same(text())), ("bytes", lambda: binary(RANDOM.randint(0, 9))),
        ({"type": "fixed", "name": "Hash", "size": 4}, lambda: binary(4)),
        ({"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}, lambda: same(RANDOM.choice(["NEW", "PAID"]))),
        ({"type": "array", "items": ["null", "int"]}, lambda: same(some(lambda: RANDOM.choice([None, integer(32)])))),
        ({"type": "map", "values": "string"}, lambda: same({text(): it for it in some(text)})),
        (node, lambda: same(RANDOM.choice([{"next": None}, {"next": {"next": None}}]))),
        (["string", "long", "boolean"], either),
        ({"type": "bytes", **decimal}, lambda: same(Decimal(integer(LONG_BITS)).scaleb(-3))),
        # Go's library writes a fixed decimal only if the value needs all its bytes.
        ({"type": "fixed", "name": "Amount", "size": 8, **decimal},
         lambda: same(Decimal(RANDOM.choice([-1, 1]) * RANDOM.randrange(1 << 56, 1 << 59)).scaleb(-3))),
        ({"type": "string", "logicalType": "uuid"}, identifier),
        logical("int", "date", "", "milliseconds"), logical("int", "time", "-millis", "milliseconds"),
        logical("long", "time", "-micros", "microseconds"),
        *(logical("long", kind, suffix, unit) for kind in ("timestamp", "local-timestamp")
          for suffix, unit in [("-millis", "milliseconds"), ("-micros", "microseconds")]),
    ]


def protobuf_types() -> list[tuple[str, Callable[[], Any]]]:
    def integers(name: str, bits: int, is_signed: bool) -> tuple[str, Callable[[], Any]]:
        return f"{name}{bits}", lambda: integer(bits, is_signed)

    return [
        *(integers(name, bits, name[0] in "is") for name in ("int", "sint", "sfixed", "uint", "fixed") for bits in (32, 64)),
        ("float", fraction), ("double", fraction), ("bool", lambda: RANDOM.random() < 0.5), ("string", text),
        ("bytes", lambda: base64.b64encode(RANDOM.randbytes(RANDOM.randint(0, 9))).decode()),
        ("State", lambda: RANDOM.choice(["NEW", "PAID"])), ("repeated sint32", lambda: some(lambda: integer(32))),
        ("repeated Choice", lambda: some(lambda: RANDOM.choice([{}, {"name": text()}, {"number": integer(32)}]))),
        ("map<int64, string>", lambda: {str(integer(64)): it for it in some(text)}),
        ("google.protobuf.Timestamp", lambda: moment("seconds").replace(microsecond=RANDOM.randint(1, 999) * 1000).isoformat(timespec="milliseconds") + "Z"),
        ("google.protobuf.Duration", lambda: f"{integer(32)}s"), ("google.protobuf.Int64Value", lambda: integer(64)),
        ("google.protobuf.Struct", lambda: {"all": [None, True, fraction(), text(), {}]}),
    ]


@dataclasses.dataclass
class Sample:
    """A registered schema with its records. `values` are those of Python's serializer."""
    format: str
    topic: str
    values: list[Any]
    expected: list[Any]
    serializer: Callable[[SchemaRegistryClient, dict[str, bool]], Any]
    deserializer: Callable[[SchemaRegistryClient], Any]


def register(node: Node, name: str, schema: str) -> None:
    pathlib.Path(name).write_text(schema)
    node.milena("schemas", "register", name, "--subject", f"{pathlib.Path(name).stem}-value")


def avro_sample(node: Node) -> Sample:
    types = {f"f{index}": it for index, it in enumerate(avro_types())}
    schema = json.dumps({"type": "record", "name": "All", "fields": [{"name": name, "type": it[0]} for name, it in types.items()]})
    register(node, "all_avro.avsc", schema)
    records = [{name: it[1]() for name, it in types.items()} for _ in range(RECORDS)]
    values, expected = ([{name: pair[side] for name, pair in record.items()} for record in records] for side in (0, 1))
    return Sample("avro", "all_avro", values, expected, lambda client, conf: AvroSerializer(client, schema, conf=conf), AvroDeserializer)


def protobuf_sample(node: Node, topic: str, header: str) -> Sample:
    types = {f"f{number}": it for number, it in enumerate(protobuf_types(), 1)}
    imports = "".join(f'import "google/protobuf/{it}.proto";' for it in ("timestamp", "duration", "wrappers", "struct"))
    fields = "".join(f"{it[0]} {name} = {name[1:]};\n" for name, it in types.items())
    register(node, f"{topic}.proto", f"""{header} package {topic}; {imports} message All {{ {fields} }}
        enum State {{ NEW = 0; PAID = 1; }} message Choice {{ oneof kind {{ string name = 1; int32 number = 2; }} }}""")
    harness.run(sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", f"{topic}.proto")
    importlib.invalidate_caches()
    message = importlib.import_module(f"{topic}_pb2").All
    expected = [{name: it[1]() for name, it in types.items()} for _ in range(RECORDS)]
    return Sample("protobuf", topic, [json_format.ParseDict(it, message()) for it in expected], expected,
                  lambda client, conf: ProtobufSerializer(message, client, conf), lambda client: ProtobufDeserializer(message, None, client))


def json_sample(node: Node) -> Sample:
    types: dict[str, Callable[[], Any]] = {"null": lambda: None, "boolean": lambda: False, "integer": lambda: integer(LONG_BITS), "number": fraction,
                                           "string": text, "array": lambda: some(text), "object": lambda: {text(): fraction()}}
    schema = json.dumps({"title": "All", "type": "object", "properties": {it: {"type": it} for it in types}})
    register(node, "all_json.json", schema)
    values = [{name: generate() for name, generate in types.items()} for _ in range(RECORDS)]
    return Sample("json", "all_json", values, values, lambda client, conf: JSONSerializer(schema, client, conf=conf),
                  lambda client: JSONDeserializer(None, schema_registry_client=client))


def samples(node: Node) -> list[Sample]:
    """Register the schemas from files, and write their records with `milena produce`."""
    sys.path.append(str(pathlib.Path.cwd()))
    found = [avro_sample(node), json_sample(node), protobuf_sample(node, "all_proto3", 'syntax = "proto3";'),
             protobuf_sample(node, "all_edition", 'edition = "2023"; option features.message_encoding = DELIMITED;')]
    for sample in found:
        node.milena("produce", sample.topic, "--value-schema", stdin="\n".join(json.dumps(it, default=str) for it in sample.expected))
    return found


def check_decoded(node: Node, sample: Sample, language: str, payloads: list[bytes]) -> None:
    store(node, f"{sample.topic}-{language}", payloads)
    lines = node.milena("consume", f"{sample.topic}-{language}", "--until-end", "--decode").stdout.split("\n")[:-1]
    for line, expected in zip(lines, sample.expected, strict=True):
        equal(json.loads(line, parse_float=Decimal), expected, f"a record of {sample.topic} from {language}")


def python(node: Node, sample: Sample) -> None:
    """The serializer finds the schema of the file, and shares its client with the deserializer."""
    client = SchemaRegistryClient({"url": node.url})
    context = SerializationContext(sample.topic, MessageField.VALUE)
    serialize = sample.serializer(client, {"auto.register.schemas": False})
    check_decoded(node, sample, "python", [serialize(it, context) for it in sample.values])
    deserialize = sample.deserializer(client)
    for payload, value in zip(stored(node, sample.topic), sample.values, strict=True):
        equal(deserialize(payload, context), value, f"a record of {sample.topic} from Milena")


def echo(node: Node, sample: Sample, language: str, *command: object) -> None:
    lines = "".join(f"{sample.format} {sample.topic} {it.hex()}\n" for it in stored(node, sample.topic))
    printed = harness.run(*command, node.url, stdin=lines, seconds=180).stdout
    check_decoded(node, sample, language, [bytes.fromhex(it) for it in printed.split()])
