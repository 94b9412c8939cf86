claim: A group moves and comes back while its producers write to the target, and they move under it; its members see no error, and no record is lost or comes twice.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 300, records: { seed: 2, bytes_max: 500 } }
  - produce: { on: target, topic: views, as: java, background: true, rate: 300, client: java, records: { seed: 3, bytes_max: 500 } }
  - consume: { on: legacy, topics: [views], as: s0, group: ranker, client: rdkafka }
  - await_consumer: { name: s0, assigned: 4, received: 100 }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t0, group: ranker, client: java }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  # The source still serves the group, and follows the target.
  - towpath: { run: "cutover views --producers" }
  - await_consumer: { name: s0, more: 500 }
  - towpath: { run: "cutover views --group ranker" }
  - await_consumer: { name: t0, more: 500 }
  - towpath: { run: "rollback views --group ranker" }
  - await_consumer: { name: s0, more: 500 }
  - towpath: { run: "cutover views --group ranker" }
  - await_consumer: { name: t0, more: 500 }
  - towpath: { run: "rollback views --producers" }
  - await_consumer: { name: t0, more: 500 }
  - towpath: { run: "rollback views --group ranker" }
  - await_consumer: { name: s0, more: 500 }
  - finish: { load: rdkafka }
  - finish: { load: java }
  - expect_delivered: { consumers: [s0, t0], loads: [rdkafka, java], repeats: none, errors_max: 0 }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 1000 }
