claim: A held KIP-848 consumer gets no record after its coordinator has moved and its topic has doubled, also once the new coordinator's first sessions have ended.
tier: all   # waits for a session timeout
timeout_s: 300
nodes:
  legacy: { kafka: { version: "4.1.1", brokers: 2, properties: { group.consumer.heartbeat.interval.ms: "500", group.consumer.min.heartbeat.interval.ms: "500" } } }
  target: { broker: {} }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, records: { seed: 1, count: 40, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: consumer }
  - await_consumer: { name: s1, received: 40 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --accept members-ready" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, protocol: consumer }
  - await_consumer: { name: t1, assigned: 2 }
  - move_leaders: { on: legacy, topic: __consumer_offsets }
  - alter_topic: { on: legacy, name: views, partitions: 4 }
  - await_consumer: { name: t1, assigned: 4 }
  - produce: { on: legacy, topic: views, as: more, background: true, rate: 10, records: { seed: 2, bytes_max: 200, now: true } }
  - expect_quiet: { consumer: s1, for_ms: 50000 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s1, assigned: 4, more: 5 }
  - finish: { load: more }
  - expect_delivered: { consumers: [s1, t1], loads: [load, more], repeats: none }
