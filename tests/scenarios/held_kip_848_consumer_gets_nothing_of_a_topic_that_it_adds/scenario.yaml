claim: A KIP-848 consumer that joins the held side with another mirrored topic gets no partition until the group returns.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "4.1.1", properties: { group.consumer.heartbeat.interval.ms: "500", group.consumer.min.heartbeat.interval.ms: "500" } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - topic: { on: legacy, name: carts, partitions: 12 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: legacy, topic: carts, as: carts, records: { seed: 2, count: 60, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: consumer }
  - await_consumer: { name: s1, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --accept members-ready" }
  - consume: { on: target, topics: [views, carts], as: t1, group: ranker, protocol: consumer }
  # The spares join with the service's next heartbeat.
  - await_consumer: { name: t1, assigned: 14, received: 160 }
  - consume: { on: legacy, topics: [views, carts], as: s2, group: ranker, protocol: consumer }
  - produce: { on: legacy, topic: carts, as: more, rate: 20, records: { seed: 3, count: 120, bytes_max: 200, now: true } }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s1, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1], loads: [load, carts, more], repeats: none }
