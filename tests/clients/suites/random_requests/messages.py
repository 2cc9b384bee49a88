"""Encodes requests and decodes responses with the schema files in Kafka's client jar.

A message is a dict with the field names of its schema. A field that a request omits gets its default.
"""
import dataclasses
import json
import pathlib
import re
import struct
import zipfile
from typing import Any

import harness
from wire import Reader, unsigned

Message = dict[str, Any]
NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
BINARY = ("bytes", "records")


def versions(text: str) -> range:
    if text == "none":
        return range(0)
    first, _, last = text.replace("+", "-32767").partition("-")
    return range(int(first), int(last or first) + 1)


@dataclasses.dataclass(frozen=True)
class Field:
    name: str
    # The type of the value, or of the elements of an array.
    type: str
    is_array: bool
    is_nullable: bool
    tag: int | None
    default: Any
    fields: tuple[Field, ...] = ()


def fields_of(declared: list[Message], version: int, common: dict[str, list[Message]]) -> tuple[Field, ...]:
    found = []
    for field in declared:
        if version in versions(field["versions"]):
            kind = field["type"].removeprefix("[]")
            children = fields_of(field.get("fields") or common.get(kind, []), version, common)
            found.append(Field(field["name"], kind, kind != field["type"], version in versions(field.get("nullableVersions", "none")),
                               field.get("tag"), field.get("default"), children))
    return tuple(found)


@dataclasses.dataclass(frozen=True)
class Api:
    """One version of a request, with its response."""

    name: str
    key: int
    version: int
    is_flexible: bool
    request: tuple[Field, ...]
    response: tuple[Field, ...]

    def encode(self, request: Message) -> bytes:
        return self.encode_structure(self.request, request)

    def encode_structure(self, fields: tuple[Field, ...], message: Message) -> bytes:
        body = b"".join(self.encode_field(field, message.get(field.name, default_of(field))) for field in fields if field.tag is None)
        if not self.is_flexible:
            return body
        tagged = sorted((field.tag, self.encode_field(field, message[field.name]))
                        for field in fields if field.tag is not None and field.name in message)
        return body + unsigned(len(tagged)) + b"".join(unsigned(tag) + unsigned(len(value)) + value for tag, value in tagged)

    def encode_length(self, length: int, form: str) -> bytes:
        return unsigned(length + 1) if self.is_flexible else struct.pack(form, length)

    def encode_field(self, field: Field, value: Any) -> bytes:
        if not field.is_array:
            return self.encode_value(field, value)
        if value is None:
            return self.encode_length(-1, ">i")
        element = dataclasses.replace(field, is_nullable=False)
        return self.encode_length(len(value), ">i") + b"".join(self.encode_value(element, one) for one in value)

    def encode_value(self, field: Field, value: Any) -> bytes:
        if field.type in NUMBERS:
            return struct.pack(">" + NUMBERS[field.type], value)
        if field.type == "uuid":
            return bytes(value)
        if field.type == "string" or field.type in BINARY:
            form = ">h" if field.type == "string" else ">i"
            data = value.encode() if isinstance(value, str) else value
            return self.encode_length(-1, form) if data is None else self.encode_length(len(data), form) + data
        if value is None:
            return b"\xff"
        return (b"\1" if field.is_nullable else b"") + self.encode_structure(field.fields, value)

    def decode(self, reader: Reader) -> Message:
        """Decode a response after its correlation id. It must fill its frame exactly."""
        if self.is_flexible and self.name != "ApiVersions":
            reader.tags()
        response = self.decode_structure(self.response, reader)
        if reader.at != len(reader.data):
            raise ValueError(f"the fields take {reader.at} of {len(reader.data)} bytes")
        return response

    def decode_structure(self, fields: tuple[Field, ...], reader: Reader) -> Message:
        message = {field.name: self.decode_field(field, reader) for field in fields if field.tag is None}
        if self.is_flexible:
            reader.tags()
        return message

    def decode_length(self, field: Field, form: str, reader: Reader) -> int:
        length = reader.unsigned() - 1 if self.is_flexible else reader.take(form)
        if length < 0 and not field.is_nullable:
            raise ValueError(f"{field.name} is null")
        return int(length)

    def decode_field(self, field: Field, reader: Reader) -> Any:
        if not field.is_array:
            return self.decode_value(field, reader)
        count = self.decode_length(field, "i", reader)
        element = dataclasses.replace(field, is_nullable=False)
        return None if count < 0 else [self.decode_value(element, reader) for _ in range(count)]

    def decode_value(self, field: Field, reader: Reader) -> Any:
        if field.type in NUMBERS:
            return reader.take(NUMBERS[field.type])
        if field.type == "uuid":
            return reader.take("16s")
        if field.type in BINARY:
            length = self.decode_length(field, "i", reader)
            return None if length < 0 else reader.take(f"{length}s")
        if field.type == "string":
            length = self.decode_length(field, "h", reader)
            if length > 32767:
                raise ValueError(f"{field.name} has {length} bytes, which Java's client rejects")
            return None if length < 0 else reader.take(f"{length}s").decode()
        return None if field.is_nullable and reader.take("b") < 0 else self.decode_structure(field.fields, reader)


def default_of(field: Field) -> Any:
    if field.default == "null":
        return None
    if field.is_array:
        return []
    if field.type == "bool":
        return field.default in (True, "true")
    if field.type in NUMBERS:
        return int(str(field.default or 0), 0)
    return {"string": field.default or "", "bytes": b"", "records": b"", "uuid": bytes(16)}.get(field.type, {})


def load() -> dict[str, dict[int, Api]]:
    """Return all versions of all requests, by the request's name."""
    jars = pathlib.Path(harness.kafka.installed()).parent
    with zipfile.ZipFile(next(jars.glob("kafka-clients-*.jar"))) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/message/\w+\.json", name)]
    schemas = {schema["name"]: schema for schema in (json.loads(re.sub(r"(?m)^\s*//.*$", "", text)) for text in texts)}

    def fields(schema: Message, version: int) -> tuple[Field, ...]:
        return fields_of(schema["fields"], version, {one["name"]: one["fields"] for one in schema.get("commonStructs", [])})

    apis: dict[str, dict[int, Api]] = {}
    for request in (schema for schema in schemas.values() if schema["type"] == "request"):
        name = request["name"].removesuffix("Request")
        for version in versions(request["validVersions"]):
            apis.setdefault(name, {})[version] = Api(name, request["apiKey"], version, version in versions(request["flexibleVersions"]),
                                                     fields(request, version), fields(schemas[f"{name}Response"], version))
    return apis
