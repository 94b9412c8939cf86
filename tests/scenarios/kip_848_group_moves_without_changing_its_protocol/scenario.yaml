claim: A KIP-848 group is fenced on the source, continues on the bundled broker with the same protocol, and is rolled back; only uncommitted records are redelivered.
tier: all
matrix: { source: [towpath, "4.1.1"] }
timeout_s: 240
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 200 } }
  - consume: { on: legacy, pattern: "^view.*", as: s1, group: ranker, protocol: consumer, go_on: true }
  - await_consumer: { name: s1, assigned: 4, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, pattern: "^view.*", as: t1, group: ranker, protocol: consumer }
  - consume: { on: target, topics: [views], as: t2, group: ranker, protocol: consumer, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 2, more: 20 }
  - await_consumer: { name: t2, assigned: 2, more: 20 }
  - stop_consumer: { name: s1, kill: true }
  - towpath: { run: "rollback views --group ranker --accept members-ready --json", json: { exit_code: 0 } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, protocol: consumer }
  - await_consumer: { name: s2, assigned: 4, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: uncommitted, evicted: [s1, t1, t2] }
