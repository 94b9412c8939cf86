claim: After progress on the target, a rollback resumes the source at the exact record.
tier: full
timeout_s: 180
nodes:
  legacy: { kafka: { version: "4.1.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: before, records: { count: 300, seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - await_consumer: { name: source, received: 300 }
  - stop_consumer: { name: source }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - produce: { on: legacy, topic: views, as: between, records: { count: 200, seed: 2, bytes_max: 2000 } }
  - await_consumer: { name: target, received: 200 }
  - stop_consumer: { name: target }
  - towpath: { run: "rollback views --group ranker --reason 'the scenario'" }
  - consume: { on: legacy, topics: [views], as: again, group: ranker }
  - produce: { on: legacy, topic: views, as: after, records: { count: 100, seed: 3, bytes_max: 2000 } }
  - expect_delivered: { consumers: [source, target, again], loads: [before, between, after], repeats: none }
