claim: The source's leaders move while producers are forwarded, and while the link writes back; every codec and every kind of acks arrives, once and in order.
tier: all   # two brokers
matrix: { source: ["4.1.1"] }
timeout_s: 300
nodes:
  legacy: { kafka: { version: "${source}", brokers: 2 } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: unanswered, acks: "0", idempotent: false, codec: gzip, records: { seed: 1, count: 100, bytes_max: 500, now: true } }
  - produce: { on: target, topic: views, as: leader, acks: "1", idempotent: false, codec: snappy, records: { seed: 2, count: 100, bytes_max: 500, now: true } }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 200, codec: zstd, records: { seed: 3, bytes_max: 500, now: true } }
  - produce: { on: target, topic: views, as: java, background: true, rate: 200, codec: lz4, client: java, records: { seed: 4, bytes_max: 500, now: true } }
  - for_each:
      name: verb
      in: ["cutover views --producers --accept-direct", "rollback views --producers"]
      steps:
        - repeat:
            times: 3
            steps:
              - move_leaders: { on: legacy, topic: views }
              - await_acked: { load: rdkafka, more: 200 }
              - await_acked: { load: java, more: 200 }
        - towpath: { run: "${verb}" }
  - finish: { load: rdkafka }
  - finish: { load: java }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [unanswered, leader, rdkafka, java] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 2000 }
