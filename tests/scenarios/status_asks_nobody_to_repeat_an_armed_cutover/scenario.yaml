claim: After a rollback, the status asks a person to repeat the cutover, but not while that cutover is armed.
tier: ci
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, records: { seed: 1, count: 10, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - stop_consumer: { name: old }
  - towpath: { run: "cutover views --accept members-ready" }
  - towpath: { run: "rollback views --accept members-ready" }
  - towpath: { run: "status views", within_s: 30, says: ["only a person repeats"] }
  - towpath: { run: "cutover views --when-ready", as: armed, exit: 1, says: ["no longer armed"] }
  - towpath: { run: "status views", within_s: 30, says: ["waiting for an armed cutover"] }
  - shell: { run: "! $TOWPATH status views --service http://${service.http} | grep 'only a person'" }
  - towpath: { run: "abort" }
  - await_command: { name: armed }
  - towpath: { run: "status views", within_s: 30, says: ["only a person repeats"] }
