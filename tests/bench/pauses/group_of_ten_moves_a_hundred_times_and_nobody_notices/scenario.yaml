claim: A group of ten members of three makes moves fifty times there and fifty times back under load; no member sees an error or is restarted, no record is lost, and none comes twice if eager members stop in order.
tier: all
matrix:
  "source stop repeats assignor second third":
    - 2.8.2 in_order none range java kafka-python
    - 3.9.1 in_order none range java kafka-python
    - 4.1.1 in_order none range java kafka-python
    - 3.9.1 at_once any range java kafka-python
    - 3.9.1 in_order uncommitted cooperative-sticky java java-3.9.1   # kafka-python has no cooperative assignor
timeout_s: 1800
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 50 }
  - consume: { on: legacy, topics: [views], as: s0, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, client: "${third}", commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: "${second}", commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s3, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s4, group: ranker, client: "${third}", commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s5, group: ranker, client: "${second}", commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s6, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s7, group: ranker, client: "${third}", commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s8, group: ranker, client: "${second}", commit: auto, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: s9, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  # The group forms first: its own rebalances may repeat records.
  - await_consumer: { name: s0, assigned: 5 }
  - await_consumer: { name: s9, assigned: 5 }
  # Each partition gets two records every 50 ms. Spread by key, some would get none for 300 ms, which looks like a pause. With smaller
  # batches, Kafka and the consumers use up two cores, and the pauses measure CPU contention.
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 2000, client: java, properties: { linger.ms: 50, partitioner.class: org.apache.kafka.clients.producer.RoundRobinPartitioner }, records: { seed: 1, bytes_max: 300 } }
  - await_consumer: { name: s0, assigned: 5, received: 100 }
  - await_consumer: { name: s9, assigned: 5, received: 100 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t0, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, client: "${third}", commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: "${second}", commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t3, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t4, group: ranker, client: "${third}", commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t5, group: ranker, client: "${second}", commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t6, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t7, group: ranker, client: "${third}", commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t8, group: ranker, client: "${second}", commit: auto, assignor: "${assignor}" }
  - consume: { on: target, topics: [views], as: t9, group: ranker, client: rdkafka, commit: auto, assignor: "${assignor}" }
  - towpath: { run: "status views --json", within_s: 120, json: { groups: [{ held_members: 10 }] } }
  - repeat:
      times: 50
      steps:
        - measure:
            as: cutover
            of: &members [s0, s1, s2, s3, s4, s5, s6, s7, s8, s9, t0, t1, t2, t3, t4, t5, t6, t7, t8, t9]
            steps:
              - shell: { run: "$TOWPATH cutover views --group ranker --json --service http://${service.http} > move.json" }
              - await_acked: { load: load, more: 3000 }
              - await_consumer: { name: t0, assigned: 5, more: 1 }
            report: move.json
        - measure:
            as: rollback
            of: *members
            steps:
              - shell: { run: "$TOWPATH rollback views --group ranker --json --service http://${service.http} > move.json" }
              - await_acked: { load: load, more: 3000 }
              - await_consumer: { name: s0, assigned: 5, more: 1 }
            report: move.json
  # What the machine adds by itself.
  - repeat:
      times: 10
      steps:
        - measure: { as: no move, of: *members, steps: [await_acked: { load: load, more: 3000 }] }
  - finish: { load: load }
  - expect_delivered: { consumers: *members, loads: [load], repeats: "${repeats}", errors_max: 0 }
