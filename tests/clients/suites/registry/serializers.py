"""Sends records of all three formats with Confluent's Python serializers, and reads them through another registry address."""
import importlib
import itertools
import json
import pathlib
import sys

import harness
from checks import equal
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

AVRO = json.dumps({"type": "record", "name": "Letter", "fields": [{"name": "to", "type": "string"}]})
JSON = json.dumps({"title": "Letter", "type": "object", "properties": {"to": {"type": "string"}}})
PROTO_FILES = {
    "post/person.proto": 'syntax = "proto3"; package post; message Person { string name = 1; }',
    "letter.proto": """syntax = "proto3"; package post; import "post/person.proto"; import "google/protobuf/timestamp.proto";
        message Stamp {}
        message Letter { Person to = 1; google.protobuf.Timestamp sent = 2; map<string, int32> pages = 3; optional bool urgent = 4; }""",
}


def letter_class() -> type:
    for name, text in PROTO_FILES.items():
        pathlib.Path(name).parent.mkdir(exist_ok=True)
        pathlib.Path(name).write_text(text)
    harness.run(sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", *PROTO_FILES)
    sys.path.append(str(pathlib.Path.cwd()))
    return importlib.import_module("letter_pb2").Letter


def round_trips(bootstrap: str, writer_url: str, reader_url: str) -> None:
    letter = letter_class()
    formats = [
        ("avro", {"to": "Milena"}, lambda client, conf: AvroSerializer(client, AVRO, conf=conf), AvroDeserializer),
        ("json", {"to": "Milena"}, lambda client, conf: JSONSerializer(JSON, client, conf=conf),
         lambda client: JSONDeserializer(None, schema_registry_client=client)),
        ("protobuf", letter(to={"name": "Milena"}, sent={"seconds": 1}, pages={"a": 2}),
         lambda client, conf: ProtobufSerializer(letter, client, conf), lambda client: ProtobufDeserializer(letter, None, client)),
    ]
    variants = [{}, {"schema.id.serializer": header_schema_id_serializer}, {"auto.register.schemas": False}, {"normalize.schemas": True},
                {"auto.register.schemas": False, "use.latest.version": True}]
    producer = Producer({"bootstrap.servers": bootstrap})
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 20})
    for (topic, value, serializer, deserializer), (offset, conf) in itertools.product(formats, enumerate(variants)):
        context = SerializationContext(topic, MessageField.VALUE, [])
        payload = serializer(SchemaRegistryClient({"url": writer_url}), conf)(value, context)
        producer.produce(topic, payload, headers=context.headers, partition=0)
        equal(producer.flush(60), 0, "number of unsent records")
        consumer.assign([TopicPartition(topic, 0, offset)])
        record = consumer.poll(60)
        context = SerializationContext(topic, MessageField.VALUE, record.headers())
        reader = SchemaRegistryClient({"url": reader_url})
        equal(deserializer(reader)(record.value(), context), value, f"the {topic} record with {conf}")
        equal(reader.get_versions(f"{topic}-value"), [1], f"the versions of {topic} with {conf}")
    consumer.close()
