claim: With the bundled broker as the source, a cooperative group stops in order, and each move counts the records that it can have redelivered.
tier: ci
nodes:
  legacy: { broker: { config: { producer_ids_from_zero: true } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 300 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, assignor: cooperative-sticky, commit: auto }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, assignor: cooperative-sticky, commit: auto }
  - consume: { on: legacy, topics: [views], as: s3, group: ranker, assignor: cooperative-sticky, commit: auto }
  - await_consumer: { name: s1, assigned: 1, received: 5 }
  - await_consumer: { name: s2, assigned: 1, received: 5 }
  - await_consumer: { name: s3, assigned: 1, received: 5 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, assignor: cooperative-sticky, commit: auto }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views --group ranker --accept members-ready --json", json: { outcome: { moves: [{ evicted: [], alarms: [], redelivery: { basis: in_order } }] } } }
  - await_consumer: { name: t1, assigned: 3, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, s3, t1], loads: [load], repeats: none, errors_max: 0 }
  # The count is the distance from the committed offsets to the ends of the partitions.
  - stop_consumer: { name: t1 }
  - stop_consumer: { name: s1 }
  - stop_consumer: { name: s2 }
  - stop_consumer: { name: s3 }
  - towpath: { run: "rollback views --group ranker", says: ["ranker: no record redelivered"] }
  - produce: { on: legacy, topic: views, as: rest, records: { seed: 2, count: 7, bytes_max: 300 } }
  - towpath: { run: "cutover views --group ranker --json", json: { outcome: { moves: [{ redelivery: { records_max: 7 } }] } } }
  - towpath: { run: "evidence export views --output bundle.jsonl" }
  - shell: { run: "grep -q 'records_max.:7[,}]' bundle.jsonl" }
