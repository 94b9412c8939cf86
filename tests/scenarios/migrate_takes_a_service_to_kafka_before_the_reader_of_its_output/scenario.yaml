claim: A service that consumes one family's topic and writes another's is redeployed to a Kafka cluster first; the reader of its output keeps receiving it on the source, and moves later without a duplicate.
tier: full
timeout_s: 300
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { kafka: { version: "4.1.1" } }
  service: { serve: { target: target } }
declared:
  - { contains: "direct writes on the", why: the service writes to the target before the producer cutover }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - topic: { on: legacy, name: scores, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: scorer, writes: scores }
  - consume: { on: legacy, topics: [scores], as: r1, group: ranker }
  - await_consumer: { name: r1, received: 20 }
  - towpath: { run: "migrate views.yaml scores.yaml --detach" }
  - consume: { on: target, topics: [views], as: s2, group: scorer, writes: scores }
  - await_consumer: { name: s2, more: 20, within_s: 120 }
  - towpath: { run: "status scores --json", within_s: 60, json: { producers: { side: target } } }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2], loads: [load], renumbered: true, repeats: none }
  - expect_delivered: { consumers: [r1], loads: [load], renumbered: true, repeats: none }
  - consume: { on: target, topics: [scores], as: r2, group: ranker }
  - towpath: { run: "migrate views scores" }
  - produce: { on: target, topic: views, as: later, records: { seed: 2, count: 20, bytes_max: 200, now: true } }
  - await_consumer: { name: r2, received: 20 }
  - expect_delivered: { consumers: [r1, r2], loads: [load, later], renumbered: true, repeats: none }
