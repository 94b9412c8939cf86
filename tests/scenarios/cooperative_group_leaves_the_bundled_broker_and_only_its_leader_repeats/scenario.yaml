claim: With the bundled broker as the source, the cutover of a cooperative group removes its leader and nobody else.
tier: fast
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
  - towpath: { run: "cutover views --group ranker --accept-outage --json", json: { outcome: { moves: [{ evicted: [{ side: source }], alarms: [] }] } } }
  - await_consumer: { name: t1, assigned: 3, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, s3, t1], loads: [load], repeats: uncommitted, errors_max: 0 }
