claim: A heartbeat of the holder that reaches the source after a rollback finds the holder gone; that is no lapse, and the group reads on.
tier: full
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "before:heartbeat=${dir}/heartbeat" } }
  - start: service
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 100, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - await_consumer: { name: s1, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --accept members-ready" }
  - shell: { run: "test -e heartbeat", within_s: 30 }
  - towpath: { run: "rollback views" }
  - shell: { run: "rm heartbeat" }
  - await_consumer: { name: s1, more: 1 }
  - await_acked: { load: load, more: 150 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1], loads: [load], repeats: none, errors_max: 0, within_s: 20 }
