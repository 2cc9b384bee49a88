// Encodes with the two JavaScript clients through one registry address, and decodes through another.
const assert = require("node:assert");
const confluent = require("@confluentinc/schemaregistry");
const kafkajs = require("@kafkajs/confluent-schema-registry");

const urls = process.argv.slice(2);
const letter = { to: "Milena" };
const SCHEMAS = {
  AVRO: JSON.stringify({ type: "record", name: "Note", namespace: "post", fields: [{ name: "to", type: "string" }] }),
  JSON: JSON.stringify({ type: "object", properties: { to: { type: "string" } } }),
  PROTOBUF: 'syntax = "proto3"; package post; message Note { string to = 1; }',
};

async function main() {
  const [first, second] = urls.map((host) => new kafkajs.SchemaRegistry({ host }));
  const [writer, reader] = urls.map((url) => new confluent.SchemaRegistryClient({ baseURLs: [url] }));
  const ids = {};
  for (const [type, schema] of Object.entries(SCHEMAS)) {
    ids[type] = (await first.register({ type, schema }, { subject: `js-${type}-value` })).id;
    assert.equal((await second.decode(await first.encode(ids[type], letter))).to, letter.to);
  }
  for (const name of ["Avro", "Json"]) {
    const topic = `js-${name.toUpperCase()}`;
    const payload = await new confluent[`${name}Serializer`](writer, confluent.SerdeType.VALUE, { useLatestVersion: true }).serialize(topic, letter);
    const decoded = await new confluent[`${name}Deserializer`](reader, confluent.SerdeType.VALUE, {}).deserialize(topic, payload);
    assert.equal(decoded.to, letter.to);
  }
  // KafkaJS omits the index of the message, so this payload is written by hand.
  const payload = Buffer.from("\0....\0\x0a\x06Milena");
  payload.writeInt32BE(ids.PROTOBUF, 1);
  const decoded = await new confluent.ProtobufDeserializer(reader, confluent.SerdeType.VALUE, {}).deserialize("js-PROTOBUF", payload);
  assert.equal(decoded.to, letter.to);
}

main().then(() => process.exit(0));
