// A member of a consumer group that uses KafkaJS. ../kafka_consumer.py describes its output.
// Usage: node kafka-consumer.mjs BROKERS NAME SECRET
import kafkajs from "kafkajs";

const [brokers, username, password] = process.argv.slice(2);
const emit = (event) => console.log(JSON.stringify(event));
const consumer = new kafkajs.Kafka({
  brokers: brokers.split(","),
  sasl: { mechanism: "plain", username, password },
  retry: { initialRetryTime: 100, maxRetryTime: 1000 },
  logLevel: kafkajs.logLevel.ERROR,
  logCreator: () => ({ log }) => console.error(log.message, log.error ?? ""),
}).consumer({
  groupId: "interop", sessionTimeout: 6000, heartbeatInterval: 300, maxWaitTimeInMs: 200,
});

consumer.on(consumer.events.REBALANCING, () => emit({ assigned: [] }));
consumer.on(consumer.events.GROUP_JOIN, ({ payload }) =>
  emit({ assigned: payload.memberAssignment.messages ?? [] }));
consumer.on(consumer.events.COMMIT_OFFSETS, ({ payload }) => {
  for (const { partition, offset } of payload.topics.flatMap((topic) => topic.partitions))
    emit({ committed: [Number(partition), Number(offset)] });
});
process.on("SIGTERM", () => consumer.disconnect().then(() => process.exit(0)));

await consumer.connect();
await consumer.subscribe({ topics: ["messages"], fromBeginning: true });
await consumer.run({
  eachMessage: async ({ partition, message }) =>
    emit({ record: [partition, Number(message.offset)] }),
});
