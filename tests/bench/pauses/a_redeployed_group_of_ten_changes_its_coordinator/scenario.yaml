claim: A group of ten members that all connect through the target is cut over and rolled back twenty times under load, without an error, a lost record or a duplicate.
tier: all
timeout_s: 900
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "redeployed instances stall until a linking service runs again", why: the scenario ends with forwarded members }
steps:
  - topic: { on: legacy, name: views, partitions: 10 }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: t0, group: ranker, client: rdkafka, commit: auto }
  - consume: { on: target, topics: [views], as: t1, group: ranker, client: rdkafka, commit: auto }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java, commit: auto }
  - consume: { on: target, topics: [views], as: t3, group: ranker, client: rdkafka, commit: auto }
  - consume: { on: target, topics: [views], as: t4, group: ranker, client: rdkafka, commit: auto }
  - consume: { on: target, topics: [views], as: t5, group: ranker, client: java, commit: auto }
  - consume: { on: target, topics: [views], as: t6, group: ranker, client: rdkafka, commit: auto }
  - consume: { on: target, topics: [views], as: t7, group: ranker, client: rdkafka, commit: auto }
  - consume: { on: target, topics: [views], as: t8, group: ranker, client: java, commit: auto }
  - consume: { on: target, topics: [views], as: t9, group: ranker, client: rdkafka, commit: auto }
  - await_consumer: { name: t2, assigned: 1 }
  - await_consumer: { name: t5, assigned: 1 }
  - await_consumer: { name: t8, assigned: 1 }
  # Each partition gets two records every 50 ms.
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 400, client: java, properties: { linger.ms: 50, partitioner.class: org.apache.kafka.clients.producer.RoundRobinPartitioner }, records: { seed: 1, bytes_max: 300 } }
  - await_consumer: { name: t8, received: 100 }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --dry-run", within_s: 60 }
  - repeat:
      times: 20
      steps:
        - measure:
            as: no move
            of: &members [t0, t1, t2, t3, t4, t5, t6, t7, t8, t9]
            steps: [await_consumer: &more { name: t0, more: 40 }]
        - measure: { as: cutover, of: *members, steps: [towpath: { run: "cutover views" }, await_consumer: *more] }
        - measure: { as: rollback, of: *members, steps: [towpath: { run: "rollback views" }, await_consumer: *more] }
  - finish: { load: load }
  - expect_delivered: { consumers: *members, loads: [load], repeats: none, errors_max: 0 }
