// The KafkaJS side of the workload clients: settings as its argument, a JSON document per line both ways.
"use strict";

const fs = require("fs");
const readline = require("readline");
const { CompressionTypes, Kafka } = require("kafkajs");

const say = (event) => fs.writeSync(1, JSON.stringify(event) + "\n");
const decoded = (text) => (text === null ? null : Buffer.from(text, "base64"));
const encoded = (bytes) => (bytes ? bytes.toString("base64") : null);

// KafkaJS has no properties by name. Those of a login have librdkafka's.
function connection({ bootstrap, client_id: clientId, properties = {} }) {
  const { "security.protocol": protocol, "sasl.mechanism": mechanism, ...given } = properties;
  // Its own logger writes to standard output, too.
  const logCreator = () => (entry) => console.error(JSON.stringify(entry));
  const options = { brokers: bootstrap.split(","), clientId, logCreator, connectionTimeout: 30_000 };
  if (protocol) {
    const file = (name) => given[name] && fs.readFileSync(given[name]);
    options.ssl = {
      ca: file("ssl.ca.location"),
      cert: file("ssl.certificate.location"),
      key: file("ssl.key.location"),
    };
  }
  if (mechanism) {
    const [username, password] = [given["sasl.username"], given["sasl.password"]];
    options.sasl = { mechanism: mechanism.toLowerCase(), username, password };
  }
  return new Kafka(options);
}

async function produce(settings) {
  const compression = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP }[settings.codec];
  if (compression === undefined || settings.transactional_id) {
    throw new Error("KafkaJS writes here with codec none or gzip, without transactions");
  }
  const producer = connection(settings).producer({ idempotent: settings.idempotent });
  const acks = settings.acks === "all" ? -1 : Number(settings.acks);
  await producer.connect();
  say({ ready: true });
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { send, do: verb } = JSON.parse(line);
    if (verb) {
      // Each message was awaited.
      say({ done: verb });
      continue;
    }
    const message = {
      key: decoded(send.key),
      value: decoded(send.value),
      headers: Object.fromEntries(send.headers.map(([name, value]) => [name, decoded(value)])),
      ...(send.partition !== null && { partition: send.partition }),
      ...(send.timestamp_ms !== null && { timestamp: String(send.timestamp_ms) }),
    };
    try {
      const [written] = await producer.send({ topic: send.topic, acks, compression, messages: [message] });
      say({ acked: { n: send.n, partition: written.partition, offset: Number(written.baseOffset) } });
    } catch (error) {
      say({ failed: { n: send.n, error: String(error) } });
    }
  }
  await producer.disconnect();
}

async function consume(settings) {
  if (settings.assign || settings.instance_id || settings.protocol !== "classic") {
    throw new Error("KafkaJS reads as a dynamic member of a classic group only");
  }
  const consumer = connection(settings).consumer({
    groupId: settings.group,
    sessionTimeout: 10_000,
    heartbeatInterval: 500,
    readUncommitted: settings.isolation === "read_uncommitted",
  });
  const { CRASH, GROUP_JOIN, REBALANCING } = consumer.events;
  let owned = [];
  consumer.on(GROUP_JOIN, ({ payload }) => {
    owned = Object.entries(payload.memberAssignment).flatMap(([topic, all]) => all.map((index) => [topic, index]));
    say({ assigned: owned });
  });
  consumer.on(REBALANCING, () => say({ revoked: owned }));
  consumer.on(CRASH, ({ payload }) => say({ error: { message: String(payload.error), fatal: !payload.restart } }));
  await consumer.connect();
  const topics = settings.pattern ? [new RegExp(settings.pattern)] : settings.topics;
  await consumer.subscribe({ topics, fromBeginning: settings.from === "earliest" });
  await consumer.run({
    autoCommit: settings.commit === "auto",
    autoCommitInterval: 200,
    eachBatch: async ({ batch: { topic, partition, messages }, resolveOffset }) => {
      for (const message of messages) {
        sayRecord(topic, partition, message);
        resolveOffset(message.offset);
      }
      if (settings.commit === "each") {
        const next = Number(messages[messages.length - 1].offset) + 1;
        await consumer.commitOffsets([{ topic, partition, offset: String(next) }]);
        say({ committed: [[topic, partition, next]] });
      }
    },
  });
  say({ ready: true });
  // It is told nothing but to stop, by the end of its input.
  for await (const _ of readline.createInterface({ input: process.stdin })) break;
  await consumer.disconnect();
}

function sayRecord(topic, partition, { offset, timestamp, key, value, headers }) {
  const flat = Object.entries(headers).flatMap(([name, all]) => [all].flat().map((one) => [name, encoded(one)]));
  const record = { topic, partition, offset: Number(offset), timestamp_ms: Number(timestamp), timestamp_type: 0 };
  say({ record: { ...record, key: encoded(key), value: encoded(value), headers: flat } });
}

async function listTopics(settings) {
  const admin = connection(settings).admin();
  await admin.connect();
  say({ topics: await admin.listTopics() });
  await admin.disconnect();
}

const settings = JSON.parse(process.argv[2]);
const verbs = { produce, consume, list_topics: listTopics };
verbs[settings.verb](settings).catch((error) => {
  say({ error: { message: String(error), fatal: true } });
  process.exit(1);
});
