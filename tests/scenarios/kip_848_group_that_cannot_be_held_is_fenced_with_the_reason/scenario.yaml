claim: If the source's brokers do not allow a KIP-848 group to be held, preflight names the config, a share is rejected, and the cutover waits for the owner.
tier: all
nodes:
  legacy: { kafka: { version: "4.1.1", properties: { group.consumer.heartbeat.interval.ms: "500", group.consumer.min.heartbeat.interval.ms: "500", group.consumer.assignors: uniform } } }
  target: { broker: {} }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: consumer, properties: { group.remote.assignor: uniform } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, protocol: consumer, client: rdkafka }
  - await_consumer: { name: s1, assigned: 2, received: 10 }
  - await_consumer: { name: s2, assigned: 2, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, protocol: consumer }
  - consume: { on: target, topics: [views], as: t2, group: ranker, protocol: consumer, client: rdkafka }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --dry-run", within_s: 90, says: ["group.consumer.assignors"] }
  - towpath: { run: "handbook views --group ranker", says: ["rejects"] }
  - towpath: { run: "cutover views --group ranker --partitions 2", exit: 1, says: ["group.consumer.assignors"] }
  - shell: { run: "$TOWPATH cutover views --service http://${service.http}", as: move, says: ["group.consumer.assignors", "fence member"] }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ record: { state: fencing } }] } }
  - stop_consumer: { name: s1 }
  - stop_consumer: { name: s2 }
  - await_command: { name: move }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: none, errors_max: 0 }
