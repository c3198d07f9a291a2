// A member of a consumer group that uses @platformatic/kafka. ../kafka_consumer.py describes its
// output. Usage: node platformatic-consumer.mjs PACKAGE BROKERS NAME SECRET
import { setTimeout } from "node:timers/promises";

const [name, brokers, username, password] = process.argv.slice(2);
const { Consumer } = await import(name);
const emit = (event) => console.log(JSON.stringify(event));
const assigned = () => consumer.assignments?.[0]?.partitions ?? [];
let consumer;

async function consume() {
  consumer = new Consumer({
    clientId: "platformatic", groupId: "interop", bootstrapBrokers: brokers.split(","),
    sasl: { mechanism: "PLAIN", username, password }, retryDelay: 200,
    sessionTimeout: 6000, rebalanceTimeout: 10000, heartbeatInterval: 300, maxWaitTime: 200,
  });
  consumer.on("consumer:group:rebalance", () => emit({ assigned: [] }));
  consumer.on("consumer:group:join", () => emit({ assigned: assigned() }));
  const failed = new Promise((_, reject) => consumer.on("error", reject));
  await Promise.race([failed, read()]);
}

async function read() {
  const stream = await consumer.consume({
    topics: ["messages"], mode: "committed", fallbackMode: "earliest", autocommit: false,
  });
  const uncommitted = new Map(); // partition -> its latest message
  for await (const message of stream) {
    emit({ record: [message.partition, Number(message.offset)] });
    uncommitted.set(message.partition, message);
    if (stream.readableLength) continue;
    for (const [partition, latest] of uncommitted) {
      // After a rebalance, the stream still delivers the records that it has buffered, and then
      // reads them again from the committed offset.
      if (latest.metadata.consumer.generationId !== consumer.generationId) continue;
      if (!assigned().includes(partition)) continue;
      await latest.commit();
      emit({ committed: [partition, Number(latest.offset) + 1] });
    }
    uncommitted.clear();
  }
}

const close = () => Promise.race([consumer.close(true).catch(() => {}), setTimeout(2000)]);
process.on("SIGTERM", () => close().then(() => process.exit(0)));

// The library ends its stream at an error, and leaves it to the application to start again.
for (;;) {
  await consume().catch((error) => console.error(error.message, error.errors?.[0]?.message ?? ""));
  emit({ assigned: [] });
  await close();
  await setTimeout(300);
}
