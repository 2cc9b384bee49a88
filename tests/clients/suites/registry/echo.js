// Deserializes and serializes the records of generated.py with Confluent's JavaScript client.
const fs = require("node:fs");
const confluent = require("@confluentinc/schemaregistry");

const NAMES = { avro: "Avro", json: "Json", protobuf: "Protobuf" };

async function main() {
  const lines = fs.readFileSync(0, "utf8").trim().split("\n").map((line) => line.split(" "));
  const [format, topic] = lines[0];
  const client = new confluent.SchemaRegistryClient({ baseURLs: [process.argv[2]] });
  const deserializer = new confluent[`${NAMES[format]}Deserializer`](client, confluent.SerdeType.VALUE, { validate: true });
  const serializer = new confluent[`${NAMES[format]}Serializer`](client, confluent.SerdeType.VALUE, { useLatestVersion: true });
  for (const [, , hex] of lines) {
    const value = await deserializer.deserialize(topic, Buffer.from(hex, "hex"));
    if (format === "protobuf") {
      serializer.registry.add(deserializer.fileRegistry.getMessage(value.$typeName));
    }
    fs.writeSync(1, `${(await serializer.serialize(topic, value)).toString("hex")}\n`);
  }
}

main().then(() => process.exit(0));
