claim: Producers that change their bootstrap.servers while their topic belongs to the source are served; every acknowledged record is on both sides once and in order, at the offset that the producer was told.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: direct, background: true, rate: 200, records: { seed: 1, bytes_max: 2000 } }
  - await_acked: { load: direct, more: 100 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 500, records: { seed: 2, bytes_max: 2000 } }
  - produce: { on: target, topic: views, as: java, background: true, rate: 500, client: java, codec: lz4, records: { seed: 3, bytes_max: 2000 } }
  - produce: { on: target, topic: views, as: python, background: true, rate: 200, client: kafka-python, idempotent: false, acks: "1", records: { seed: 4, bytes_max: 2000 } }
  - await_acked: { load: rdkafka, more: 2000 }
  - await_acked: { load: java, more: 2000 }
  - await_acked: { load: python, more: 1000 }
  - finish: { load: rdkafka }
  - finish: { load: java }
  - finish: { load: python }
  - finish: { load: direct }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [direct, rdkafka, java, python] }
  - expect_topic: { on: target, topic: views, holds: [direct, rdkafka, java, python] }
  - towpath: { run: "diff views" }
