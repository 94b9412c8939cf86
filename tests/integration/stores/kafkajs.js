// Produces with KafkaJS until SIGTERM, then reads the topic, and prints what differs from the acknowledged records.
"use strict";

const { setTimeout: delay } = require("timers/promises");
const { Kafka, logLevel } = require("kafkajs");

const [bootstrap, topic, partitions, settings] = process.argv.slice(2);
const kafka = new Kafka({ brokers: bootstrap.split(","), logLevel: logLevel.NOTHING });
const acknowledged = new Set();
const result = { failed: [], duplicated: 0, reordered: 0 };
let isStopping = false;
process.on("SIGTERM", () => (isStopping = true));

// Each call spans all partitions, and so all brokers.
async function produce(name, { awaitsEach, ...own }) {
  const producer = kafka.producer({ ...JSON.parse(settings), ...own });
  await producer.connect();
  const sends = [];
  for (let number = 0; !isStopping; number++) {
    const messages = Array.from({ length: partitions }, (_, partition) => ({ partition, value: `${name}-${partition} ${number}` }));
    const sent = producer.send({ topic, messages }).then(
      () => messages.forEach(({ value }) => acknowledged.add(value)),
      (error) => result.failed.push(String(error)),
    );
    sends.push(sent);
    // The calls in flight are limited, so that a slow machine builds no backlog.
    await Promise.all([awaitsEach || number === 0 ? sent : sends.at(-5), delay(40)]);
    if (number === 0) console.log(`${name} is running`);
  }
  await Promise.all(sends);
}

async function compare() {
  const [admin, consumer] = [kafka.admin(), kafka.consumer({ groupId: topic })];
  await Promise.all([admin.connect(), consumer.connect()]);
  let left = (await admin.fetchTopicOffsets(topic)).reduce((sum, { high }) => sum + Number(high), 0);
  const [seen, latest] = [new Set(), new Map()];
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((done) => {
    const eachMessage = async ({ message }) => {
      const value = String(message.value);
      const [stream, number] = value.split(" ");
      if (seen.has(value)) result.duplicated++;
      else if (Number(number) < latest.get(stream)) result.reordered++;
      seen.add(value);
      latest.set(stream, Number(number));
      if (--left === 0) done();
    };
    consumer.run({ eachMessage });
  });
  const lost = [...acknowledged].filter((value) => !seen.has(value)).length;
  console.log(JSON.stringify({ ...result, acknowledged: acknowledged.size, lost }));
  process.exit(0);
}

Promise.all([
  produce("sequential", { awaitsEach: true }),
  produce("concurrent", { awaitsEach: false }),
  produce("idempotent", { awaitsEach: true, idempotent: true }),
]).then(compare);
