claim: A family fails over from a killed Apache Kafka to the bundled broker, and the command survives a crash. After the source's return and the copy of its tail, both clusters have every acknowledged record once, and the family fails back.
tier: full
timeout_s: 420
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: legacy, why: the source is killed }
  - { contains: "failover's tail", why: the tail waits for its copy }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: before, records: { count: 100, seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - stop_consumer: { name: old }
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "failover:producers" } }
  - stop: service
  - start: service
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover --all --accept source-lost", exit: 1, says: ["so it is not lost"] }
  - towpath: { run: "pause views --reason stalled" }
  - produce: { on: legacy, topic: views, as: tail, records: { count: 50, seed: 2, partition: 0, bytes_max: 200, now: true } }
  - towpath: { run: "cutover --all --accept source-lost --dry-run", says: ["would fail over", "at least 50"] }
  - kill: legacy
  - shell: { run: "$TOWPATH cutover views --accept source-lost --service http://${service.http} || true", as: killed }
  - await_exit: { node: service }
  - environment: { of: service }
  - start: service
  - await_command: { name: killed }
  - towpath: { run: "cutover --all --accept source-lost --reason INC-7", within_s: 60, says: ["already failed over"] }
  - produce: { on: target, topic: views, as: after, records: { count: 80, seed: 3, bytes_max: 200, now: true } }
  - await_consumer: { name: new, received: 80 }
  - towpath: { run: "status views", says: ["failed over", "unknown, because the link has not resumed"] }
  - start: legacy
  - towpath: { run: "status views", within_s: 120, says: ["the tail has 50 records"] }
  - towpath: { run: "resume views" }
  - towpath: { run: "strays list views", says: ["50 records"] }
  - towpath: { run: "rollback views --producers", exit: 1, says: ["towpath strays copy views"] }
  - towpath: { run: "strays copy views", says: ["50 records copied"] }
  - await_consumer: { name: new, received: 130 }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - consume: { on: legacy, topics: [views], as: back, group: ranker }
  - towpath: { run: "rollback views --producers" }
  - towpath: { run: "rollback views", within_s: 60 }
  - produce: { on: legacy, topic: views, as: last, records: { count: 20, seed: 4, bytes_max: 200, now: true } }
  - expect_delivered: { consumers: [old, new, back], loads: &all [before, tail, after, last], renumbered: true, repeats: none }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: target, topic: views, holds: *all, copied: [tail] }
  - expect_topic: { on: legacy, topic: views, holds: *all, copied: [after] }
  - towpath: { run: "diff views --anew" }
  - towpath: { run: "evidence list views --json", says: ["unknown, because the link has not resumed", "50 copied, 0 missing"] }
