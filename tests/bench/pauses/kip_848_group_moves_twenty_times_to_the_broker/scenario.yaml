claim: A KIP-848 group of the Java client and librdkafka moves to the bundled broker and back many times under load; no member restarts or sees an error, and no record is lost or redelivered.
tier: all
matrix: { "heartbeat rounds": [1000 20, 5000 5] }
timeout_s: 900
nodes:
  legacy: { kafka: { version: "4.1.1", properties: { group.consumer.heartbeat.interval.ms: "${heartbeat}", group.consumer.min.heartbeat.interval.ms: "500" } } }
  target: { broker: {} }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: consumer, instance_id: app-1, properties: { group.remote.assignor: uniform } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, protocol: consumer, client: java }
  - await_consumer: { name: s1, assigned: 2, received: 10 }
  - await_consumer: { name: s2, assigned: 2, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, protocol: consumer }
  - consume: { on: target, topics: [views], as: t2, group: ranker, protocol: consumer, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - repeat:
      times: ${rounds}
      steps:
        - measure:
            as: cutover
            of: [s1, s2, t1, t2]
            steps:
              - towpath: { run: "cutover views" }
              - await_consumer: { name: t1, assigned: 2, more: 5 }
              - await_consumer: { name: t2, assigned: 2, more: 5 }
        - measure:
            as: rollback
            of: [s1, s2, t1, t2]
            steps:
              - towpath: { run: "rollback views" }
              - await_consumer: { name: s1, assigned: 2, more: 5 }
              - await_consumer: { name: s2, assigned: 2, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: none, errors_max: 0 }
