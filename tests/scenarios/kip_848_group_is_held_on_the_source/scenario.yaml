claim: KIP-848 members are held on the source through a share, a cutover and a restart of the service, and resume after a rollback; none sees an error, and no record is lost or redelivered.
tier: ci
nodes:
  legacy: { broker: { config: { producer_ids_from_zero: true, groups: { consumer_heartbeat_interval_ms: 200, consumer_heartbeat_interval_min_ms: 100 } } } }
  target: { broker: {} }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: consumer, instance_id: app-1, properties: { group.remote.assignor: uniform } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, protocol: consumer, client: rdkafka }
  - await_consumer: { name: s1, assigned: 2, received: 10 }
  - await_consumer: { name: s2, assigned: 2, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, protocol: consumer }
  - consume: { on: target, topics: [views], as: t2, group: ranker, protocol: consumer, client: rdkafka }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --group ranker --partitions 2" }
  - await_consumer: { name: t1, assigned: 1, more: 5 }
  - await_consumer: { name: t2, assigned: 1, more: 5 }
  - towpath: { run: "cutover views", says: ["2 members on the source held"] }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - kill: service
  - start: service
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  - await_consumer: { name: s2, assigned: 2, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: none, errors_max: 0 }
