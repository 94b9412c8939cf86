claim: Consumers with an old release's Java client change to the target's address one at a time, and are then cut over and rolled back without an error or a repeated record.
tier: full
matrix: { source: ["0.11.0.3"] }
matrix_all: { source: ["0.11.0.3", "2.3.1"] }
timeout_s: 300
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker, client: "java-${source}" }
  - await_consumer: { name: old, assigned: 4, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: new, group: ranker, client: "java-${source}" }
  - await_consumer: { name: new, assigned: 2, received: 20 }
  - await_consumer: { name: old, assigned: 2, more: 10 }
  - towpath: { run: "status views", within_s: 60, says: ["1 of 2 instances"] }
  - stop_consumer: { name: old }
  - await_consumer: { name: new, assigned: 4, more: 20 }
  - towpath: { run: "diff views" }
  - for_each:
      name: verb
      in: [cutover, rollback, cutover]
      steps:
        - towpath: { run: "${verb} views --dry-run", within_s: 60 }
        - towpath: { run: "${verb} views" }
        - await_consumer: { name: new, assigned: 4, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load], repeats: none, errors_max: 0 }
