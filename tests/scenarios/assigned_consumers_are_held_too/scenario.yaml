claim: A consumer that uses assign() and a group's committed offsets is held at the target until the switch, then resumes at the exact record.
tier: full
matrix: { client: [java] }
matrix_all: { client: [rdkafka, java] }
timeout_s: 180
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  # Starts Kafka's group coordinator: with assign(), librdkafka does not retry the NOT_COORDINATOR of a coordinator that is starting.
  - topic: { on: legacy, name: other, partitions: 1 }
  - produce: { on: legacy, topic: other, as: first, records: { count: 1 } }
  - consume: { on: legacy, topics: [other], as: starter, group: other }
  - await_consumer: { name: starter, received: 1 }
  - stop_consumer: { name: starter }
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, records: { count: 200, seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker, assign: true, client: "${client}" }
  - await_consumer: { name: source, received: 200 }
  - stop_consumer: { name: source }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker, assign: true, client: "${client}" }
  - expect_quiet: { consumer: target, for_ms: 4000 }
  - towpath: { run: "cutover views --group ranker" }
  - produce: { on: legacy, topic: views, as: after, records: { count: 100, seed: 2, bytes_max: 2000 } }
  - expect_delivered: { consumers: [source, target], loads: [load, after], repeats: none }
