claim: A rollback from a Kafka cluster that is aborted, or reaches its pause_max, after the holder has removed a member names that member, and the group reads on there.
tier: full
nodes:
  legacy: { broker: {} }
  # Without room for placeholders, the holder removes the leader while it consumes.
  target: { kafka: { version: "3.9.1", properties: { group.max.size: "4" } } }
  service: { serve: { target: target } }
steps:
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "holder:after:evict=${dir}/evicted" } }
  - start: service
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 300, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - await_consumer: { name: s1, received: 20 }
  - stop_consumer: { name: s1 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, assignor: cooperative-sticky, commit: auto }
  - await_consumer: { name: t1, received: 20 }
  - towpath: { run: "rollback views --group ranker --accept members-ready --dry-run --json", exit: 3, says: ["raise group.max.size on the brokers to 10"] }
  - towpath: { run: "rollback views --group ranker --accept members-ready --accept orderly-stop", as: back, exit: 1, says: ["enough", "group.max.size is 4", "are redelivered: t1 at"] }
  - shell: { run: "test -e evicted", within_s: 60 }
  - towpath: { run: "abort --reason enough" }
  - await_command: { name: back }
  - await_consumer: { name: t1, more: 200 }
  - towpath: { run: "rollback views --group ranker --accept members-ready --accept orderly-stop", exit: 1, says: ["raise groups[ranker].pause_max", "are redelivered: t1 at"] }
  - await_consumer: { name: t1, more: 200 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, t1], loads: [load], renumbered: true, repeats: uncommitted }
