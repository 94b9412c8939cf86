claim: A group with 200 partitions that changes to KIP-848 after it was linked, with a pattern and a classic member, is held on two Kafka clusters, moves both ways and is completed, which leaves no member of Towpath's.
tier: all
timeout_s: 400
nodes:
  legacy: { kafka: { version: "4.1.1", properties: { group.consumer.heartbeat.interval.ms: "500", group.consumer.min.heartbeat.interval.ms: "500" } } }
  target: { kafka: { version: "4.1.1", properties: { group.consumer.heartbeat.interval.ms: "500", group.consumer.min.heartbeat.interval.ms: "500" } } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - topic: { on: legacy, name: viewers, partitions: 196 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views, viewers], as: s1, group: ranker }
  - await_consumer: { name: s1, assigned: 200, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: legacy, pattern: "^view.*", as: s2, group: ranker, protocol: consumer }
  - await_consumer: { name: s2, assigned: 100 }
  - towpath: { run: "diff views" }
  # A share is possible once seats have replaced the holder on the target.
  - towpath: { run: "cutover views --group ranker --partitions 1 --accept members-ready --dry-run", within_s: 90 }
  - consume: { on: target, pattern: "^view.*", as: t1, group: ranker, protocol: consumer }
  - consume: { on: target, topics: [views, viewers], as: t2, group: ranker }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: t1, assigned: 100 }
  - await_consumer: { name: t2, assigned: 100 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s2, assigned: 100 }
  - towpath: { run: "cutover views" }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], renumbered: true, repeats: none, errors_max: 0 }
  - stop_consumer: { name: s1 }
  - stop_consumer: { name: s2 }
  - towpath: { run: "complete views --group ranker --accept-no-stop" }
  - tool: { on: legacy, tool: consumer-groups, arguments: "--describe --members --group ranker", lacks: ["!towpath"] }
  - tool: { on: target, tool: consumer-groups, arguments: "--describe --members --group ranker", lacks: ["!towpath"] }
