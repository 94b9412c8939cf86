claim: Forwarded transactions of both protocols continue through kills of the broker and a cutover right after one, and the source has each committed record once.
tier: all
matrix: { "brokers killed": ["1 target", "3 target/2"] }
timeout_s: 280
nodes:
  legacy: { kafka: { version: "4.1.1" } }
  target: { broker: { brokers: "${brokers}", config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "declared a broker down", why: a broker is killed }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: java, client: java, background: true, rate: 100, transactions: { size: 10, ends: [commit, commit, abort] }, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 100, transactions: { size: 7, ends: [commit, abort, commit] }, records: { seed: 2, bytes_max: 200, now: true } }
  - repeat:
      times: 6
      steps:
        - await_acked: { load: java, more: 30 }
        - await_acked: { load: rdkafka, more: 30 }
        - kill: ${killed}
        - start: ${killed}
  - await_acked: { load: java, more: 10 }
  - towpath: { run: "cutover views --producers --accept-direct --dry-run", within_s: 60 }
  - towpath: { run: "cutover views --producers --accept-direct" }
  - await_acked: { load: java, more: 30 }
  - await_acked: { load: rdkafka, more: 30 }
  - finish: { load: java }
  - finish: { load: rdkafka }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [java, rdkafka] }
  - towpath: { run: "diff views" }
