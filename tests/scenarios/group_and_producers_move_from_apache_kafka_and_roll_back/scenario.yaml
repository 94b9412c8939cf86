claim: With Apache Kafka as the source, a live group and a producer are cut over and rolled back; no client sees an error, and no record is lost or redelivered.
tier: ci   # the only scenario of this tier that starts a JVM
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  # The target forwards these records to the source until the producers are cut over.
  - produce: { on: target, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - await_consumer: { name: source, assigned: 3, received: 20 }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: target, assigned: 3, more: 50 }
  - towpath: { run: "cutover views --producers", says: ["producers write to the target now"] }
  - await_acked: { load: load, more: 100 }
  - await_consumer: { name: target, more: 50 }
  - towpath: { run: "rollback views --producers", says: ["producers write to the source now"] }
  - await_acked: { load: load, more: 100 }
  - towpath: { run: "rollback views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: source, assigned: 3, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: none, errors_max: 0 }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [load] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 300 }
