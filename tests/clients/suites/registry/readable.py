"""Schemas and their records in the commands and in the console."""
import datetime
import decimal
import json
import pathlib
import subprocess
import sys
from base64 import b64decode, b64encode
from typing import Any

import harness
from checks import equal, true
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from registry_node import Node, fixed

LETTER = '{"to":{"name":"Milena"},"sent":"1970-01-01T00:00:01Z","pages":{"a":2}}'
IN_TERMINAL = "import pty, sys; pty.spawn(sys.argv[1:])"


def has(text: str, *parts: str) -> None:
    for part in parts:
        true(part in text, f"{part} is missing from: {text[-600:]}")


def stored(node: Node, topic: str) -> list[bytes]:
    values = [json.loads(line)["value"] for line in node.milena("consume", topic, "--until-end", "--output=json").stdout.split("\n")[:-1]]
    return [it.encode() if isinstance(it, str) else b64decode(it["base64"]) for it in values]


def store(node: Node, topic: str, values: list[bytes], part: str = "value") -> None:
    lines = (json.dumps({"value": "", part: {"base64": b64encode(it).decode()}}) for it in values)
    node.milena("produce", topic, "--input=json", stdin="\n".join(lines))


def prefix(node: Node, subject: str, kind: str, schema: str) -> bytes:
    """Register a schema, and return the bytes that precede its records."""
    return node.call(f"POST /subjects/{subject}/versions", {"schemaType": kind, "schema": schema})["id"].to_bytes(5, "big")


def records(node: Node) -> None:
    """Read the five records of each topic that `serializers.round_trips` has written."""
    for topic, text, path, message in [("avro", '{"to":"Milena"}', "to", ""), ("json", '{"to":"Milena"}', "to", ""),
                                       ("protobuf", LETTER, "to.name", "Letter")]:
        consume = ["consume", topic, "--until-end"]
        schema = [f"--value-schema={topic}-value", *([f"--value-message={message}"] if message else [])]
        for options in [["--decode"], ["--registry", node.url], ["--search", '"TO":']]:
            equal(node.milena(*consume, *options).stdout, f"{text}\n" * 5, str(options))
        has(harness.run(sys.executable, "-c", IN_TERMINAL, harness.milena_binary(), *consume, "-b", node.bootstrap).stdout, text)
        equal(node.milena(*consume, "-n1").stdout.encode(), stored(node, topic)[0] + b"\n", "the bytes in a pipe")
        equal(node.page("/topic/records", topic=topic).count(text), 5, "decoded rows")

        decoded = node.milena(*consume, "--decode", "--output=json").stdout
        for name, export in [("command", decoded), ("console", node.page("/topic/export", topic=topic, field=f"{path}=Milena"))]:
            node.milena("produce", f"{topic}-{name}", "--input=json", stdin=export)
            equal(stored(node, f"{topic}-{name}"), stored(node, topic), f"the export of the {name}")

        other = text.replace("Milena", "<b>Max")
        has(node.milena("produce", topic, *schema, stdin=f'{text}\r\n\r\n{{"to":1}}\n{text}', status=1).text, "line 3: the value does not match")
        equal(stored(node, topic)[5:], [stored(node, topic)[0].replace(b'": ', b'":')], "the bytes of the command and of the serializer")
        node.milena("produce", topic, *schema, "--input=json", stdin=decoded.split("\n")[1].replace(text, other))
        form = {"format": "schema", "value-message": message}
        has(node.page("/topic/produce", {**form, "value": '{"to":1}'}, topic=topic), "does not match the schema")
        has(node.page("/topic/produce", {**form, "value": other}, topic=topic), "offset=7")
        equal(node.milena(*consume, "--where", f"{path}~max").stdout, f"{other}\n" * 2)
        has(node.page("/topic/records", topic=topic, field=f"{path}~max"), "2 records shown", other)

        for offset, value, reason in [(8, stored(node, topic)[0][:-1], "cannot be read with schema"), (9, b"\0\0\1\0\0x", "65536 not found")]:
            node.page("/topic/produce", {"format": "hex", "value": value.hex()}, topic=topic)
            has(node.page("/topic/record", topic=topic, partition=0, offset=offset), "Shown as bytes", reason)
            result = node.milena(*consume, "--decode", "-p0", "--offset", offset)
            has(result.stderr, reason)
            equal(result.stdout.encode(), value + b"\n")


def avro_types(node: Node) -> None:
    fields: list[tuple[Any, Any, str]] = [
        ({"type": "bytes", "logicalType": "decimal", "precision": 25, "scale": 2}, decimal.Decimal("-12345678901234567890.10"),
         "-12345678901234567890.10"),
        ({"type": "long", "logicalType": "timestamp-micros"}, datetime.datetime(1920, 4, 1, 2, 3, 4, 5, datetime.timezone.utc),
         '"1920-04-01T02:03:04.000005Z"'),
        (["null", {"type": "int", "logicalType": "date"}], datetime.date(1896, 8, 10), '"1896-08-10"'),
        ({"type": "array", "items": ["null", "string", "double"]}, [None, "ý", 0.5], '[null,{"string":"ý"},{"double":0.5}]'),
        ({"type": "map", "values": "bytes"}, {"k": b"a\xff"}, r'{"k":"a\u00FF"}'),
    ]
    schema = {"type": "record", "name": "All", "fields": [{"name": f"f{index}", "type": it[0]} for index, it in enumerate(fields)]}
    serialize = AvroSerializer(SchemaRegistryClient({"url": node.url}), json.dumps(schema))
    expected = serialize({f"f{index}": it[1] for index, it in enumerate(fields)}, SerializationContext("types", MessageField.VALUE))
    text = "{" + ",".join(f'"f{index}":{it[2]}' for index, it in enumerate(fields)) + "}"
    node.call("POST /subjects/types-key/versions", {"schema": '"string"'})
    node.milena("produce", "types", "--value-schema", "--key-schema", "--key", "7", stdin=text)
    equal(stored(node, "types"), [expected])
    equal(node.milena("consume", "types", "--until-end", "--decode", "--format=%k %s").stdout, f'"7" {text}')
    export = node.milena("consume", "types", "--until-end", "--output=json").stdout
    has(node.milena("produce", "types", "--input=json", "--key-schema", stdin=export, status=1).text, "key is already encoded")
    expected = AvroSerializer(SchemaRegistryClient({"url": node.url}), '"bytes"')(b"abc", SerializationContext("raw", MessageField.VALUE))
    node.milena("produce", "raw", "--value-schema", stdin='"abc"')
    equal((stored(node, "raw"), node.milena("consume", "raw", "--until-end", "--decode").stdout), ([expected], '"abc"\n'))


def undecoded(node: Node) -> None:
    store(node, "loose", [prefix(node, "loose-value", "JSON", '{"required":["a"]}') + b'{"id":7}'])
    has(node.milena("consume", "loose", "--until-end", "--where=id=7", "--output=json").stdout, '"offset":0')
    has(node.page("/topic/records", topic="loose", field="id=7"), "1 record shown", "read 1 record as bytes")
    store(node, "micros", [(1_790_000_000_000_000 + it * 20_000_000).to_bytes(8, "big") for it in range(30)], "key")
    page = node.page("/topic/records", topic="micros")
    true("30 records shown" in page and "Not decoded" not in page, "a number was taken for a schema id")


def large_schemas(node: Node) -> None:
    fields = "".join(f"int32 f{it} = {it};" for it in range(1, 90))
    texts = ['syntax = "proto3";' + "".join(f"message M{number}_{it} {{{fields}}}" for it in range(100)) for number in range(12)]
    store(node, "large", [prefix(node, f"large-{number}", "PROTOBUF", text) + b"\0" for number, text in enumerate(texts)] * 4)
    has(node.page("/topic/records", topic="large"), "48 records shown")
    for offset in range(len(texts)):
        has(node.page("/topic/record", topic="large", partition=0, offset=offset), '"f89"')
    kib = harness.proc_status(node.child.pid)["RssAnon"]
    true(kib < 96 << 10, f"the broker has {kib} KiB")


def interruption(node: Node) -> None:
    """Each record has a schema of its own, so that the signal is likely to arrive during a lookup."""
    node.call("PUT /config/many-value", {"compatibility": "NONE"})
    sizes = range(400, 700)
    store(node, "many", [prefix(node, "many-value", "AVRO", fixed(size)) + b"x" * size for size in sizes])
    consume = ["consume", "many", "--group=interrupted", "--from-beginning", "--decode"]
    with subprocess.Popen([harness.milena_binary(), *consume, "-b", node.bootstrap], stdout=subprocess.PIPE, text=True) as process:
        printed = process.stdout.readline()
        process.terminate()
        printed += process.stdout.read()
    printed += node.milena(*consume, "--until-end").stdout
    equal({len(json.loads(line)) for line in printed.split()}, set(sizes))


def subjects(node: Node) -> None:
    def save(*fields: dict[str, object], encoding: str = "utf-8-sig") -> None:
        file.write_text(json.dumps({"type": "record", "name": "Card", "fields": fields}, indent=2), encoding, newline="\r\n")

    def schemas(*arguments: object, status: int = 0) -> str:
        return node.milena("schemas", *arguments, status=status).text

    file = pathlib.Path("cards-value.avsc")
    save()
    has(schemas("check", file, status=2), "--subject")
    has(schemas("check", file, "-s", "cards-value"), "first version")
    has(schemas("register", file), "version 1 of cards-value")
    save({"name": "to", "type": "string"}, encoding="utf-16")
    has(schemas("check", file, status=1), "not compatible", "Card.to", "To fix it")
    schemas("check", file, "--registry", node.url.replace("http", "ftp"), status=2)
    save({"name": "to", "type": "string", "default": "<i>"})
    schemas("check", file)
    number = json.loads(schemas("register", file, "--output=json"))["id"]
    added = '{"name":"to","type":"string","default":"<i>"}'
    for text in [schemas("diff", "cards-value"), node.page("/schema/changes", subject="cards-value")]:
        has(text, f"+    {added}")
    schemas("config", "cards-value", "--compatibility", "full")
    schemas("delete", "cards-value", 2, "--permanent", status=1)
    schemas("delete", "cards-value", 2)
    has(schemas("show", "--id", number), added)
    equal([it["STATE"] for it in json.loads(schemas("list", "cards-value", "--deleted", "--output=json"))], ["live", "deleted"])
    has(node.page("/schema", subject="other", id=number), "cards-value", "2 (deleted)", "FULL", added)
    has(node.page("/schemas", q="cards"), "cards-valueAvro1")
    for kind, action in [("int", "register"), ("long", "register"), ("int", "check")]:
        save({"name": "n", "type": kind})
        text = schemas(action, file, "-s", "widened")
    has(text, "already version 1")
    save({"name": "n", "type": "nothing"})
    equal(json.loads(node.milena("schemas", "check", file, "--output=json", status=1).stdout)["isCompatible"], False)


def editing(node: Node) -> None:
    # The fields are not in the order in which Milena encodes them.
    original = prefix(node, "again-value", "PROTOBUF", 'syntax = "proto3"; message A {} message B { int32 a = 1; int32 b = 2; }') + b"\2\2\x10\2\x08\1"
    store(node, "again", [original])
    has(node.page("/topic/produce", topic="again", source="0.0"), '{"a":1,"b":2}')
    form = {"format": "schema", "value-subject": "again-value", "value-version": "1", "value-message": "B"}
    for value in ('{"a":1,"b":2}', '{"a":3}'):
        node.page("/topic/produce", {**form, "value": value}, topic="again", source="0.0")
    equal(stored(node, "again"), [original, original, original[:7] + b"\x08\3"])

    node.register("hash", 4)
    form = {"target": "signed", "format": "avro", "schema": '{"type":"array","items":"F"}', "references": "F=hash"}
    has(node.page("/schema/register", {**form, "check": "true"}), "would be the first version of signed")
    equal(node.call("GET /subjects/signed/versions")["error_code"], 40401)
    has(node.page("/schema/register", form), "version=1")
    has(node.page("/schema/register", subject="signed"), "F=hash:1")
    has(node.page("/schema/register", {**form, "schema": '"int"', "check": "true"}), "is not compatible with signed", "To fix it")
    pathlib.Path("signed.avsc").write_text(node.milena("schemas", "show", "signed").stdout)
    has(node.milena("schemas", "check", "signed.avsc").text, "is compatible with signed")

    pathlib.Path("sample.json").write_text('{"id": 7}')
    has(node.milena("schemas", "register", "sample.json").stderr, "looks like a sample record")
    has(node.page("/schema", subject="sample"), "looks like a sample record")
    pathlib.Path("loose.avsc").write_text('{"type":"record","name":"R","fields":[{"name":"a","type":"string","default":null}]}')
    has(node.milena("schemas", "register", "loose.avsc").stderr, "R.a: the default null does not match")
    node.milena("schemas", "config", "sample", "--policy", "lenient")
    has(node.milena("schemas", "config", "sample").stdout, "compatibilityPolicy=LENIENT")
    node.call("PUT /mode?force=true", {"mode": "IMPORT"})
    harness.wait_until("health reports the mode", lambda: "mode IMPORT" in node.milena("cluster", "health", status=None).text)
    node.milena("schemas", "config", "--mode", "readwrite")
