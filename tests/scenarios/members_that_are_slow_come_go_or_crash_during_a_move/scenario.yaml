claim: A slow member is waited for, and members join, leave and crash while their group moves; exactly one side reads, and nothing is lost.
tier: all   # sessions must end
matrix: { "source assignor commit": [2.8.2 range each, 3.9.1 cooperative-sticky auto, 4.1.1 range each] }
timeout_s: 300
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: slow, group: ranker, assignor: "${assignor}", commit: "${commit}", work_ms: 3000 }
  - consume: { on: legacy, topics: [views], as: crashes, group: ranker, assignor: "${assignor}", commit: "${commit}" }
  - consume: { on: legacy, topics: [views], as: leaves, group: ranker, assignor: "${assignor}", commit: "${commit}", client: java }
  - await_consumer: { name: slow, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, assignor: "${assignor}", commit: "${commit}", work_ms: 3000 }
  - consume: { on: target, topics: [views], as: t2, group: ranker, assignor: "${assignor}", commit: "${commit}" }
  - towpath: { run: "cutover views --accept members-ready --dry-run", within_s: 60 }
  - stop_consumer: { name: crashes, kill: true }
  - towpath: { run: "cutover views --accept members-ready", as: there }
  - consume: { on: legacy, topics: [views], as: joins, group: ranker, assignor: "${assignor}", commit: "${commit}" }
  - await_command: { name: there }
  - await_consumer: { name: t1, assigned: 3, more: 20 }
  - expect_quiet: { consumer: joins, for_ms: 2000 }
  - stop_consumer: { name: t2, kill: true }
  - towpath: { run: "rollback views", as: back }
  - stop_consumer: { name: leaves }
  - await_command: { name: back }
  - await_consumer: { name: joins, assigned: 3, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [slow, crashes, leaves, joins, t1, t2], loads: [load], repeats: uncommitted }
