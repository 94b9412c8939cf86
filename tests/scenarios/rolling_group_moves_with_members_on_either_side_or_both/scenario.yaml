claim: A group with a rolling redeploy is cut over and rolled back at each stage of the redeploy, and completed; no member sees an error, and no record is lost or redelivered.
tier: full
matrix: { "source protocol client": [4.1.1 classic java, 4.1.1 consumer java] }
matrix_all: { "source protocol client": [2.8.2 classic rdkafka, 3.9.1 classic rdkafka, 4.1.1 classic java, 4.1.1 consumer java, 4.1.1 consumer rdkafka] }
nodes:
  legacy: { kafka: { version: "${source}", properties: { group.consumer.heartbeat.interval.ms: "500", group.consumer.min.heartbeat.interval.ms: "500" } } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: "${protocol}" }
  - await_consumer: { name: s1, assigned: 4, received: 40 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views", exit: 3, says: ["would leave 1 of 1 instance without partitions"] }
  - towpath: { run: "cutover views --accept members-ready" }
  - await_consumer: { name: s1, assigned: 0 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s1, assigned: 4, more: 5 }
  # Halfway through the redeploy.
  - consume: { on: target, topics: [views], as: t1, group: ranker, protocol: "${protocol}", client: "${client}" }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  - towpath: { run: "cutover views", says: ["the cutover needs a rebalance"] }
  - await_consumer: { name: t1, assigned: 4, more: 20 }
  - await_consumer: { name: s1, assigned: 0 }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ redeploy: { through_target: 1, instances: 2 } }] } }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  # After the redeploy.
  - stop_consumer: { name: s1 }
  - await_consumer: { name: t1, assigned: 4, more: 5 }
  - consume: { on: target, topics: [views], as: t2, group: ranker, protocol: "${protocol}" }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - towpath: { run: "cutover views" }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ redeploy: { through_target: 2, instances: 2 } }] } }
  - towpath: { run: "complete views --group ranker --accept-no-stop" }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, t1, t2], loads: [load], repeats: none, errors_max: 0 }
