claim: A group with 250 partitions stops in order with placeholders; a group with more than 256 is blocked, and loses no record if the redelivery is accepted.
tier: all
matrix: { "source assignor": [3.9.1 cooperative-sticky, 0.11.0.3 roundrobin] }
timeout_s: 400
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 250 }
  - topic: { on: legacy, name: carts, partitions: 7 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 30, records: { seed: 1, bytes_max: 300, now: true } }
  # With the default heartbeat, removed members return only after the placeholders have left, which old Kafka does one by one.
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, assignor: "${assignor}", commit: auto, properties: { heartbeat.interval.ms: 3000 } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, assignor: "${assignor}", commit: auto, properties: { heartbeat.interval.ms: 3000 } }
  - consume: { on: legacy, topics: [views, carts], as: a1, group: audit, assignor: "${assignor}", commit: auto }
  - await_consumer: { name: s1, assigned: 125, received: 5 }
  - await_consumer: { name: s2, assigned: 125, received: 5 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker --accept members-ready --json", json: { outcome: { moves: [{ evicted: [], redelivery: { basis: in_order } }] } } }
  - towpath: { run: "cutover views --group audit --accept members-ready --json", exit: 3, says: ["the group has 257 partitions"] }
  - towpath: { run: "cutover views --group audit --accept members-ready --accept orderly-stop", says: ["the group has 257 partitions, and the limit is 256"] }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s1, assigned: 125, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2], loads: [load], repeats: none, errors_max: 0 }
  - expect_delivered: { consumers: [a1], loads: [load], repeats: uncommitted }
