claim: A consumer of KIP-848 that comes to a held group is refused, also where the holder is the only member.
tier: all
matrix: { source: [towpath, "4.1.1"] }
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 100, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - await_consumer: { name: s1, received: 10 }
  - stop_consumer: { name: s1 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views" }
  - consume: { on: legacy, topics: [views], as: newcomer, group: ranker, client: java, protocol: consumer, go_on: true }
  - await_consumer: { name: newcomer, error: "Cannot upgrade classic group", assignments_max: 0 }
