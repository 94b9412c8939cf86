claim: When a Kafka cluster as the target is gone, the held consumers at the source read on within 10 seconds at translated positions; nothing is lost, and the group moves again when it is back.
tier: all
matrix: { target: ["4.1.1"] }
timeout_s: 300
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { kafka: { version: "${target}" } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
declared:
  - { contains: "has been unreachable since", why: the scenario kills it }
  - { contains: "while the holder was absent", why: the coordinator still lists the members that died with it }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, transactions: { size: 20, ends: [commit, abort, commit] }, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: t1, assigned: 2, more: 10 }
  - await_consumer: { name: t2, assigned: 2, more: 10 }
  - kill: target
  - stop_consumer: { name: t1, kill: true }
  - stop_consumer: { name: t2, kill: true }
  - shell: { run: "$TOWPATH rollback views --target-lost --target-is-stopped --json --service http://${service.http} > lost.json", as: lost }
  - await_consumer: { name: s1, assigned: 2, more: 20, within_s: 10 }
  - await_command: { name: lost }
  - start: target
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ record: { state: on_source } }] } }
  - consume: { on: target, topics: [views], as: t3, group: ranker }
  - towpath: { run: "cutover views --accept members-ready" }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2, t3], loads: [load], renumbered: true, repeats: any, repeats_within: lost.json }
  - towpath: { run: "diff views" }
  - expect_topic: { on: target, topic: views, holds: [load], copied: [load] }
