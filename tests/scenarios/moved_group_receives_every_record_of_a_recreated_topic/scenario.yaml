claim: After the source topic of a moved group is re-created and written past its old end, a rollback is blocked, and one command delivers every record of the new topic.
tier: full
timeout_s: 300
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { kafka: { version: "3.9.1" } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 500 } } } }
declared:
  - { contains: "mirror halted", why: the scenario deletes a mirrored topic }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: first, records: { seed: 1, count: 100, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: moved, group: ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - stop_consumer: { name: old }
  - await_consumer: { name: moved, assigned: 1 }
  - delete_topic: { on: legacy, topic: views }
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: second, records: { seed: 2, count: 250, bytes_max: 200, now: true } }
  - towpath: { run: "status views", within_s: 30, says: ["--accept recreated=views"] }
  - towpath: { run: "rollback views", exit: 3, says: ["re-created on the source"] }
  - stop_consumer: { name: moved }
  - towpath: { run: "resume views --accept recreated=views --dry-run", within_s: 30 }
  - towpath: { run: "resume views --accept recreated=views" }
  - consume: { on: target, topics: [views], as: restarted, group: ranker }
  - expect_delivered: { consumers: [old, moved, restarted], loads: [first, second], renumbered: true }
  - towpath: { run: "diff views" }
