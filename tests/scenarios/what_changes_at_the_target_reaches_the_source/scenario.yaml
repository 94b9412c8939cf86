claim: While producers write at the target, partitions that are added there, settings and deleted records reach the source, and producers can return.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 2, configs: { retention.ms: "86400000" } }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: first, records: { seed: 1, count: 1000, bytes_max: 500, now: true } }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: second, records: { seed: 2, count: 1000, bytes_max: 500, now: true } }
  - alter_topic: { on: target, name: views, partitions: 4, configs: { retention.ms: "172800000" } }
  - delete_records: { on: target, topic: views, partition: 0, before: 100 }
  - produce: { on: target, topic: views, as: third, records: { seed: 3, count: 1000, bytes_max: 500, now: true, partition: 3 } }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - tool: { on: legacy, tool: configs, arguments: "--describe --topic views", says: ["retention.ms=172800000"] }
  - towpath: { run: "rollback views --producers" }
  - produce: { on: target, topic: views, as: fourth, records: { seed: 4, count: 1000, bytes_max: 500, now: true } }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 3000 }
  - towpath: { run: "diff views" }
