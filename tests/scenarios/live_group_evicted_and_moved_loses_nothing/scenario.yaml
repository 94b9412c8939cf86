claim: A live group of three members is evicted, moved to the target and back while a producer writes; no record is lost, and only uncommitted ones are processed twice.
tier: full
matrix: { "source assignor": [4.1.1 cooperative-sticky] }
matrix_all: { "source assignor": [3.9.1 range, 4.1.1 cooperative-sticky] }
timeout_s: 240
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, codec: lz4, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, assignor: "${assignor}", go_on: true }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, assignor: "${assignor}", go_on: true }
  - consume: { on: legacy, topics: [views], as: s3, group: ranker, assignor: "${assignor}", go_on: true, client: java }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - await_consumer: { name: s3, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t2, group: ranker, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t3, group: ranker, assignor: "${assignor}", client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 3 }] } }
  - expect_quiet: { consumer: t1, for_ms: 1000 }
  - towpath: { run: "cutover views --group ranker --reason 'the scenario' --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 2, more: 50 }
  - await_consumer: { name: t2, assigned: 2, more: 50 }
  - await_consumer: { name: t3, assigned: 2, more: 50 }
  - await_acked: { load: load, more: 200 }
  - towpath: { run: "rollback views --group ranker --accept members-ready --json", json: { exit_code: 0 } }
  - stop_consumer: { name: s1 }
  - stop_consumer: { name: s2 }
  - stop_consumer: { name: s3 }
  - consume: { on: legacy, topics: [views], as: s4, group: ranker, assignor: "${assignor}" }
  - await_consumer: { name: s4, assigned: 6, more: 100 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, s3, s4, t1, t2, t3], loads: [load], repeats: uncommitted, evicted: [s1, s2, s3, t1, t2, t3], within_s: 120 }
