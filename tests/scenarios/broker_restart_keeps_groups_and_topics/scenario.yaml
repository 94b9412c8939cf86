claim: Topics, configs, records and committed offsets survive SIGTERM and a restart, and a group resumes at the exact record.
tier: full
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: carts, partitions: 2, configs: { retention.ms: "99999999999" } }
  - produce: { on: target, topic: carts, as: first, records: { count: 2000 } }
  - consume: { on: target, topics: [carts], group: ranker, as: before, commit: each }
  - expect_delivered: { consumers: [before], loads: [first], repeats: none }
  - stop_consumer: { name: before }
  - stop: target
  - start: target
  - produce: { on: target, topic: carts, as: second, records: { count: 1000, seed: 2 } }
  - consume: { on: target, topics: [carts], group: ranker, as: after, commit: each }
  - expect_delivered: { consumers: [before, after], loads: [first, second], repeats: none }
  - tool: { on: target, tool: configs, arguments: "--describe --entity-type topics --entity-name carts", says: ["retention.ms=99999999999"] }
