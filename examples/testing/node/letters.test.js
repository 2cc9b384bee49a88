// Run with `npm install && npm test`. MILENA_BIN names the binary, if it is not on PATH.
const assert = require("node:assert");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { test } = require("node:test");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

// Starts a broker that stops at the end of the test, and returns its addresses.
async function startMilena(t) {
  const child = spawn(process.env.MILENA_BIN ?? "milena", ["--ephemeral"], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill());
  for await (const line of createInterface(child.stdout)) return JSON.parse(line);
  throw new Error("milena did not start");
}

test("the producer retries a failed request", async (t) => {
  const milena = await startMilena(t);
  await fetch(`${milena.control_url}/fail?request=Produce&error=NOT_ENOUGH_REPLICAS`, { method: "POST" });

  const kafka = new Kafka({ brokers: milena.bootstrap_servers.split(","), logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const [stored] = await producer.send({ topic: "letters", messages: [{ value: "dear Milena" }] });
  await producer.disconnect();

  assert.equal(stored.baseOffset, "0");
  assert.equal((await (await fetch(milena.control_url)).json()).pending_failures, 0);
});
