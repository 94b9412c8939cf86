claim: Producers of three makes send up to 20,000 records a second, and move fifty times there and fifty times back with groups on both sides; nobody sees an error, and every acknowledged record comes once on each side.
tier: all
matrix: { times: ["50"] }
timeout_s: 1800
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 12 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 12000, records: { seed: 1, bytes_max: 300 }, properties: { linger.ms: 10 } }
  - produce: { on: target, topic: views, as: java, background: true, rate: 6000, client: java, records: { seed: 2, bytes_max: 300 }, properties: { linger.ms: 10 } }
  - produce: { on: target, topic: views, as: python, background: true, rate: 2000, client: kafka-python, idempotent: false, acks: "1", records: { seed: 3, bytes_max: 300 } }
  - consume: { on: legacy, topics: [views], as: store, group: store }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - await_consumer: { name: store, received: 10000 }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker", within_s: 60 }
  - repeat:
      times: ${times}
      steps:
        - measure:
            as: promotion
            of: &producers [rdkafka, java, python]
            steps:
              - towpath: { run: "cutover views --producers" }
              - await_consumer: { name: target, more: 5000 }
        - measure:
            as: rollback
            of: *producers
            steps:
              - towpath: { run: "rollback views --producers" }
              - await_consumer: { name: store, more: 5000 }
  - finish: { load: rdkafka }
  - finish: { load: java }
  - finish: { load: python }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - expect_delivered: { consumers: [store], loads: [rdkafka, java, python], repeats: none, errors_max: 0, within_s: 600 }
  - expect_delivered: { consumers: [source, target], loads: [rdkafka, java, python], repeats: none, errors_max: 0, within_s: 600 }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 50000 }
  - towpath: { run: "evidence export views --output views.evidence" }
