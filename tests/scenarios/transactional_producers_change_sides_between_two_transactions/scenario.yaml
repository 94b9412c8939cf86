claim: Transactional producers of both protocols are forwarded, cut over and rolled back under load without an error, and both sides have each committed record once, at the same offset.
tier: full
matrix: { "source brokers": ["4.1.1 1"] }
matrix_all: { "source brokers": ["2.8.2 1", "4.1.1 1", "4.2.0 1", "3.9.1 3"] }
timeout_s: 280
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: { brokers: "${brokers}", config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: java, client: java, background: true, rate: 100, transactions: { size: 10, ends: [commit, commit, abort] }, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 100, transactions: { size: 7, ends: [commit, abort, commit] }, records: { seed: 2, bytes_max: 200, now: true } }
  - produce: { on: target, topic: views, as: plain, background: true, rate: 100, records: { seed: 3, bytes_max: 200, now: true } }
  - repeat:
      times: 5
      steps:
        - for_each:
            name: verb
            in: [cutover, rollback]
            steps:
              - await_acked: { load: java, more: 30 }
              - await_acked: { load: rdkafka, more: 30 }
              - towpath: { run: "${verb} views --producers" }
  - await_acked: { load: java, more: 30 }
  - finish: { load: java }
  - finish: { load: rdkafka }
  - finish: { load: plain }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [java, rdkafka, plain] }
  - same_topics: { left: legacy, right: target, topics: [views], isolations: [read_committed], at_least: 400 }
  - towpath: { run: "diff views" }
