// Starts a container with Node's module.
import { text } from "node:stream/consumers";
import { KafkaContainer } from "@testcontainers/kafka";

const [variant, image] = process.argv.slice(2);
const container = new KafkaContainer(image);
const started = await (variant === "kraft" ? container.withKraft() : container).start();
console.log(`bootstrap ${started.getHost()}:${started.getMappedPort(9093)}`);
await text(process.stdin);
await started.stop();
