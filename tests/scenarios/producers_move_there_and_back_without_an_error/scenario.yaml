claim: Producers of three makes move to the target, back and over again under load; none sees an error, and every acknowledged record is on both sides once, in order and at the same offset.
tier: full
matrix: { source: ["3.9.1"] }
matrix_all: { source: ["2.8.2", "3.9.1", "4.1.1"] }
timeout_s: 240
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: before, records: { seed: 9, count: 100, bytes_max: 200, now: true } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 500, records: { seed: 2, bytes_max: 2000 } }
  - produce: { on: target, topic: views, as: java, background: true, rate: 500, client: java, codec: lz4, records: { seed: 3, bytes_max: 2000 } }
  - produce: { on: target, topic: views, as: python, background: true, rate: 200, client: kafka-python, idempotent: false, acks: "1", records: { seed: 4, bytes_max: 2000 } }
  - await_acked: { load: rdkafka, more: 500 }
  - await_acked: { load: java, more: 500 }
  - await_acked: { load: python, more: 200 }
  # Somebody wrote to the source directly today.
  - towpath: { run: "cutover views --producers", exit: 3, says: ["direct-writers", "--accept direct-writers"] }
  - towpath: { run: "cutover views --producers --accept-direct --dry-run", says: ["producers can move"] }
  - repeat:
      times: 2
      steps:
        - towpath: { run: "cutover views --producers --accept-direct", says: ["producers write to the target now"] }
        - await_acked: { load: rdkafka, more: 500 }
        - await_acked: { load: java, more: 500 }
        - await_acked: { load: python, more: 200 }
        - towpath: { run: "status views", says: ["producers were cut over to target at"] }
        - towpath: { run: "cancel views", exit: 1, says: ["its producers"] }
        - towpath: { run: "rollback views --producers", says: ["producers write to the source now"] }
        - await_acked: { load: rdkafka, more: 500 }
        - await_acked: { load: java, more: 500 }
        - await_acked: { load: python, more: 200 }
  - towpath: { run: "cutover views --producers --accept-direct" }
  - await_acked: { load: rdkafka, more: 500 }
  - finish: { load: rdkafka }
  - finish: { load: java }
  - finish: { load: python }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [before, rdkafka, java, python] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 5000 }
  - towpath: { run: "diff views" }
