claim: Held KIP-848 members stay held through a restart of their coordinator, and resume on the source after `rollback --target-lost`, and after the command of the recovery sheet; no record is lost.
tier: all
timeout_s: 400
nodes:
  legacy: { kafka: { version: "4.1.1", properties: { group.consumer.heartbeat.interval.ms: "500", group.consumer.min.heartbeat.interval.ms: "500", broker.session.timeout.ms: "4000", broker.heartbeat.interval.ms: "500" } } }
  target: { broker: {} }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
declared:
  - { contains: "has been unreachable since", why: the scenario kills both clusters }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: consumer, go_on: true, instance_id: app-1, properties: { group.remote.assignor: uniform } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, protocol: consumer, go_on: true, client: java }
  - await_consumer: { name: s1, assigned: 2, received: 10 }
  - await_consumer: { name: s2, assigned: 2, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, protocol: consumer, go_on: true }
  - consume: { on: target, topics: [views], as: t2, group: ranker, protocol: consumer, go_on: true, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - kill: legacy
  - start: legacy
  - await_acked: { load: load, more: 100 }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: t2, assigned: 2, more: 5 }
  - expect_quiet: { consumer: s1, for_ms: 2000 }
  - kill: target
  - stop_consumer: { name: t1, kill: true }
  - stop_consumer: { name: t2, kill: true }
  - shell: { run: "$TOWPATH rollback views --target-lost --target-is-stopped --service http://${service.http}" }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  - await_consumer: { name: s2, assigned: 2, more: 5 }
  - start: target
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ record: { state: on_source } }] } }
  - towpath: { run: "cutover views --accept members-ready" }
  - await_consumer: { name: s1, assigned: 0 }
  - kill: service
  - shell: { run: "cat towpath-recovery/views/ranker.*-cutover.txt", says: ["--dry-run --force --application-id ranker"] }
  - tool: { on: legacy, tool: streams-application-reset, arguments: "--dry-run --force --application-id ranker" }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  - await_consumer: { name: s2, assigned: 2, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: any }
