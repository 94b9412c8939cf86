claim: When the target is lost after a promotion, groups read on at the source, and what was not written back is named.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the scenario kills the target }
  - { contains: "mirror halted", why: the source refuses a batch }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: first, records: { seed: 1, count: 100, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - towpath: { run: "cutover views --accept members-ready" }
  - towpath: { run: "cutover views --producers" }
  - towpath: { run: "pause views --reason away" }
  - produce: { on: target, topic: views, as: second, records: { seed: 2, count: 100, bytes_max: 500, now: true } }
  - alter_topic: { on: target, name: views, configs: { max.message.bytes: "100" } }
  - alter_topic: { on: legacy, name: views, configs: { max.message.bytes: "100" } }
  - tool: { on: legacy, tool: configs, arguments: "--describe --topic views", says: ["max.message.bytes=100"] }
  - towpath: { run: "resume views" }
  - towpath: { run: "status views", within_s: 30, says: ["the source rejects the batch at offset 100"] }
  - kill: target
  - towpath: { run: "rollback views --target-lost --target-is-stopped --json", json: { outcome: { unwritten: { partitions: [{ from: 100, to: 200 }] } } } }
  - await_consumer: { name: old, assigned: 1 }
