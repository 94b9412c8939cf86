claim: A consumer that joins at the source after the fence gets an error and no partition.
tier: full
matrix: { source: ["3.9.1"] }
matrix_all: { source: ["3.9.1", "4.1.1"] }
timeout_s: 180
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker, go_on: true }
  - await_consumer: { name: source, received: 50 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views --group ranker" }
  - await_consumer: { name: target, more: 50 }
  - consume: { on: legacy, topics: [views], as: straggler, group: ranker, go_on: true }
  - await_consumer: { name: straggler, error: "InconsistentGroupProtocol", within_s: 30 }
  - expect_quiet: { consumer: straggler, for_ms: 2000 }
  - stop_consumer: { name: straggler }
  - stop_consumer: { name: source }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: uncommitted, evicted: [source] }
