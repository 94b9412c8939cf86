claim: A group of ten members of three makes moves fifty times there and fifty times back under load; no member sees an error or is restarted, and no record is lost or comes twice.
matrix: { times: [] }                # ten minutes: only with --all
matrix_all: { times: ["50"] }
timeout_s: 1800
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 50 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 2000, records: { seed: 1, bytes_max: 1000 } }
  - consume: { on: legacy, topics: [views], as: s0, group: ranker, client: rdkafka }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, client: kafka-python }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java }
  - consume: { on: legacy, topics: [views], as: s3, group: ranker, client: rdkafka }
  - consume: { on: legacy, topics: [views], as: s4, group: ranker, client: kafka-python }
  - consume: { on: legacy, topics: [views], as: s5, group: ranker, client: java }
  - consume: { on: legacy, topics: [views], as: s6, group: ranker, client: rdkafka }
  - consume: { on: legacy, topics: [views], as: s7, group: ranker, client: kafka-python }
  - consume: { on: legacy, topics: [views], as: s8, group: ranker, client: java }
  - consume: { on: legacy, topics: [views], as: s9, group: ranker, client: rdkafka }
  - await_consumer: { name: s0, assigned: 5, received: 100 }
  - await_consumer: { name: s9, assigned: 5, received: 100 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t0, group: ranker, client: rdkafka }
  - consume: { on: target, topics: [views], as: t1, group: ranker, client: kafka-python }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java }
  - consume: { on: target, topics: [views], as: t3, group: ranker, client: rdkafka }
  - consume: { on: target, topics: [views], as: t4, group: ranker, client: kafka-python }
  - consume: { on: target, topics: [views], as: t5, group: ranker, client: java }
  - consume: { on: target, topics: [views], as: t6, group: ranker, client: rdkafka }
  - consume: { on: target, topics: [views], as: t7, group: ranker, client: kafka-python }
  - consume: { on: target, topics: [views], as: t8, group: ranker, client: java }
  - consume: { on: target, topics: [views], as: t9, group: ranker, client: rdkafka }
  - towpath: { run: "status views --json", within_s: 120, json: { groups: [{ held_members: 10 }] } }
  - repeat:
      times: ${times}
      steps:
        - measure:
            as: cutover
            of: &members [s0, s1, s2, s3, s4, s5, s6, s7, s8, s9, t0, t1, t2, t3, t4, t5, t6, t7, t8, t9]
            steps:
              - towpath: { run: "cutover views --group ranker --accept-outage" }
              - await_consumer: { name: t0, more: 10 }
              - await_consumer: { name: t1, more: 10 }
              - await_consumer: { name: t2, more: 10 }
        - measure:
            as: rollback
            of: *members
            steps:
              - towpath: { run: "rollback views --group ranker --accept-outage" }
              - await_consumer: { name: s0, more: 10 }
              - await_consumer: { name: s1, more: 10 }
              - await_consumer: { name: s2, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: *members, loads: [load], repeats: none, errors_max: 0 }
