"""Generates records of every type in two versions of each format, each with the columns that its row must have."""

import datetime
import decimal
import io
import json
import math
import pathlib
import random
import tempfile
import urllib.request
import uuid
from collections.abc import Callable
from typing import Any

import fastavro
import grpc_tools
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc

from harness import DIRECT

Row = dict[str, Any]
START = datetime.datetime(2026, 3, 1, tzinfo=datetime.UTC)
# Stands for any text in `kafka_error`.
ERROR = "an error"
COLUMNS = "id:long,customer.name:string,total:decimal(9,2),tags:list<string>,at:timestamptz,rest:json"
decimal.getcontext().prec = 50


def logical(kind: str, name: str, **more: object) -> Row:
    return {"type": kind, "logicalType": name, **more}


def record(name: str, fields: Row) -> Row:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


def avro_schema(is_new: bool) -> Row:
    changed = {"small": "long", "ratio": "double", "title": "string", "flag": "string", "extra": "int"}
    schema = record(
        "Order",
        {
            "id": "long",
            **(changed if is_new else {"small": "int", "ratio": "float", "name": "string", "flag": "boolean", "note": ["null", "string"]}),
            "amount": "double",
            "blob": "bytes",
            "price": logical("bytes", "decimal", precision=12 if is_new else 9, scale=2),
            "mid": logical("bytes", "decimal", precision=15, scale=3),
            "big": logical("bytes", "decimal", precision=30, scale=4),
            "day": logical("int", "date"),
            "seen": logical("long", "timestamp-millis"),
            "wall": logical("long", "local-timestamp-micros"),
            "clock": logical("int", "time-millis"),
            "uid": logical("string", "uuid"),
            "color": {"type": "enum", "name": "Color", "symbols": ["RED", "GREEN"]},
            "digest": {"type": "fixed", "name": "Digest", "size": 4},
            "tags": {"type": "array", "items": ["null", "string"]},
            "scores": {"type": "map", "values": "int"},
            "matrix": {"type": "array", "items": {"type": "array", "items": "int"}},
            "items": {"type": "array", "items": record("Item", {"sku": "string", "counts": {"type": "map", "values": "long"}})},
            "choice": ["null", "int", "string"],
            "address": ["null", record("Address", {"city": "string", **({"country": "string"} if is_new else {})})],
            "chain": record("Link", {"n": "int", "next": ["null", "Link"]}),
        },
    )
    if is_new:
        schema["fields"][3]["aliases"] = ["name"]
    return schema


PROTO = """syntax = "proto3";
import "google/protobuf/duration.proto";
import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
message Event {
  enum Level { LOW = 0; HIGH = 1; }
  message Part { string label = 1; repeated double weights = 2; }
  int64 id = 1; sint32 delta = 2; uint32 size = 3; uint64 huge = 4; float ratio = 5; bool flag = 6; bytes blob = 7; Level level = 8;
  optional int32 maybe = 9; google.protobuf.Timestamp seen = 10; google.protobuf.StringValue wrapped = 11;
  repeated Part parts = 12; map<int32, string> names = 13; oneof either { string text = 14; fixed32 number = 15; }
  %s google.protobuf.Duration took = 19;
}
"""


def json_schema(is_new: bool) -> Row:
    properties = {
        "id": {"type": "integer"},
        "score": {"type": ["number", "null"]},
        "ok": {"type": "boolean"},
        "名前": {"type": "string"},
        "open": {"type": "object"},
        "seen": {"type": "string", "format": "date-time"},
        "words": {"type": "array", "items": {"type": "string"}},
        "place": {"$ref": "#/definitions/place"},
        **({"added": {"type": "string"}} if is_new else {}),
    }
    return {
        "type": "object",
        "properties": properties,
        "definitions": {"place": {"type": "object", "properties": {"x": {"type": "number"}}}},
    }


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def message_class(text: str) -> Any:
    with tempfile.TemporaryDirectory() as directory:
        source, compiled = pathlib.Path(directory, "event.proto"), pathlib.Path(directory, "event.set")
        source.write_text(text)
        known = pathlib.Path(grpc_tools.__file__).with_name("_proto")
        protoc.main(["protoc", f"-I{directory}", f"-I{known}", "--include_imports", f"--descriptor_set_out={compiled}", str(source)])
        pool = descriptor_pool.DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
            pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Event"))


class Generator:
    """Each format's method takes the number of the record, and returns its value and its columns. Most values grow with
    that number, so that filters can skip files by their bounds."""

    def __init__(self, registry: str, seed: int) -> None:
        self.registry = registry
        self.random = random.Random(seed)
        self.is_new = False
        self.prefixes: dict[str, bytes] = {}
        self.avro_schemas = [fastavro.parse_schema(avro_schema(is_new)) for is_new in (False, True)]
        self.protos = [PROTO % "string name = 16; int32 gone = 17;", PROTO % "string renamed = 16; string added = 18;"]
        self.messages = [message_class(text) for text in self.protos]
        self.formats: dict[str, Callable[[int], tuple[bytes, Row]]] = {
            "avro": self.avro,
            "protobuf": self.protobuf,
            "json": self.json,
            "plain": self.plain,
        }

    def prefix(self, kind: str, schema: Callable[[], str]) -> bytes:
        """Each version has its own subject, because they are incompatible."""
        subject = f"{kind}-{self.is_new}"
        if subject not in self.prefixes:
            body = json.dumps({"schemaType": kind, "schema": schema()}).encode()
            request = urllib.request.Request(f"{self.registry}/subjects/{subject}/versions", body, {"Content-Type": "application/json"})
            with DIRECT.open(request, timeout=60) as response:
                self.prefixes[subject] = b"\0" + json.load(response)["id"].to_bytes(4)
        return self.prefixes[subject]

    def text(self) -> str:
        return self.random.choice(["", "Milena", "příliš žluťoučký", "\U0010ffff" * 9, 'a\tb\n"c"', "x" * 300])

    def several(self, make: Callable[[], Any]) -> list[Any]:
        return [make() for _ in range(self.random.choice([0, 0, 1, 3]))]

    def avro(self, number: int) -> tuple[bytes, Row]:
        pick = self.random.choice
        signed = number - 100
        same = {
            "id": number,
            "small": signed * (2**33 if self.is_new else 1),
            "ratio": pick([0.5, -0.0, math.inf, math.nan]),
            "amount": signed / 7,
            "blob": self.random.randbytes(number % 40),
            "price": decimal.Decimal(signed * 150).scaleb(-2),
            "mid": decimal.Decimal(signed * 10**9).scaleb(-3),
            "big": decimal.Decimal(signed * 10**22).scaleb(-4),
            "day": datetime.date(1970, 1, 1) + datetime.timedelta(signed),
            "seen": START + datetime.timedelta(milliseconds=signed * 1001),
            "wall": datetime.datetime(1969, 12, 31) + datetime.timedelta(microseconds=number * 10**9 + 1),
            "uid": str(uuid.UUID(int=number)),
            "color": pick(["RED", "GREEN"]),
            "digest": number.to_bytes(4),
            "tags": self.several(lambda: pick([None, self.text()])),
            "scores": dict(self.several(lambda: (self.text(), signed))),
            "matrix": self.several(lambda: self.several(lambda: signed)),
            "items": self.several(lambda: {"sku": self.text(), "counts": dict(self.several(lambda: (self.text(), -(2**63))))}),
            "address": pick([None, {"city": f"city {number // 50}", **({"country": "CZ"} if self.is_new else {})}]),
        }
        name = f"a name whose first thirty letters are equal {number:05}"
        choice, link, note = pick([None, number, "text"]), pick([None, {"n": 2, "next": None}]), pick([None, self.text()])
        value = {**same, "clock": number, "choice": choice, "chain": {"n": 1, "next": link}}
        row = {
            **same,
            "name": name,
            "clock": number * 1000,
            "chain": {"n": 1, "next": link and compact(link)},
            "choice": None if choice is None else {"int" if choice == number else "string": choice},
        }
        if self.is_new:
            value |= {"title": name, "flag": "yes", "extra": number}
            row |= {"flag_2": "yes", "extra": number}
        else:
            value |= {"name": name, "flag": number > 50, "note": note}
            row |= {"flag": number > 50, "note": note}
        out = io.BytesIO()
        fastavro.schemaless_writer(out, self.avro_schemas[self.is_new], value)
        return self.prefix("AVRO", lambda: json.dumps(avro_schema(self.is_new))) + out.getvalue(), row

    def protobuf(self, number: int) -> tuple[bytes, Row]:
        pick = self.random.choice
        same = {
            "id": number,
            "delta": -number,
            "size": 2**32 - 1 - number,
            "ratio": pick([0.0, 0.25]),
            "flag": pick([False, True]),
            "blob": self.random.randbytes(number % 3),
            "level": pick(["LOW", "HIGH"]),
            "maybe": pick([None, 0, 5]),
            "seen": pick([None, START + datetime.timedelta(microseconds=number)]),
            "names": dict(self.several(lambda: (pick([-1, 0, 7]), self.text()))),
            "parts": self.several(lambda: {"label": self.text(), "weights": self.several(self.random.random)}),
            **pick([{}, {"text": ""}, {"number": 2**32 - 1}]),
            **({"added": "new"} if self.is_new else {"gone": 3}),
        }
        name, wrapped = self.text(), pick([None, "", "boxed"])
        message = self.messages[self.is_new](
            **same,
            huge=2**64 - 1 - number,
            took={"seconds": 5},
            wrapped=None if wrapped is None else {"value": wrapped},
            **{"renamed" if self.is_new else "name": name},
        )
        row = {**same, "huge": decimal.Decimal(2**64 - 1 - number), "name": name, "wrapped": wrapped, "took": "5s"}
        return self.prefix("PROTOBUF", lambda: self.protos[self.is_new]) + b"\0" + message.SerializeToString(), row

    def json(self, number: int) -> tuple[bytes, Row]:
        pick = self.random.choice
        seen = START + datetime.timedelta(seconds=number)
        same = {
            "id": number,
            "score": pick([None, 1.5]),
            "ok": pick([False, True]),
            "名前": "Milena",
            "words": self.several(self.text),
            "place": {"x": number / 3},
            **({"added": "new"} if self.is_new else {}),
        }
        undeclared = pick([{}, {"surprise": 1}])
        text = compact({**same, **undeclared, "seen": seen.isoformat(), "open": {"a": [1, self.text()]}})
        row = {**same, "seen": seen, "open": compact(json.loads(text)["open"]), "kafka_value": text if undeclared else None}
        return self.prefix("JSON", lambda: json.dumps(json_schema(self.is_new))) + text.encode(), row

    def plain(self, number: int) -> tuple[bytes, Row]:
        same = {"customer": {"name": self.text()}, "tags": self.several(self.text)}
        fits = number % 7 > 0
        text = compact(
            {**same, "id": number if fits else "text", "total": number / 4, "at": START.isoformat(), "rest": [1, {}], "other": 1}
        )
        return text.encode(), {
            **same,
            "id": number if fits else None,
            "total": decimal.Decimal(number) / 4,
            "at": START,
            "rest": "[1,{}]",
            "kafka_value": text,
            "kafka_error": None if fits else ERROR,
        }

    def value(self, kind: str, number: int) -> tuple[bytes | None, Row]:
        """Some values are tombstones, have an unknown schema id, or are cut short."""
        value, row = self.formats[kind](number)
        match number % 23:
            case 5:
                return None, {}
            case 11:
                value = b"\0\0\0\x7f\x7f\xff"
            case 17 if kind != "plain":
                value = value[:5] + b"\0\xff"
            case _:
                return value, row
        return value, {"kafka_value_bytes": value, "kafka_error": ERROR}
