claim: The cutover of a group that is too near group.max.size is refused, or undone if the group grows after preflight; one that fills up after its cutover still comes back. Its members read on without an error, and nothing comes twice.
tier: full
matrix: { source: ["3.9.1"] }
matrix_all: { source: ["3.9.1", "4.1.1"] }
nodes:
  legacy: { kafka: { version: "${source}", properties: { group.max.size: "3" } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:cutover:after:journal:fencing" } }
  - start: service
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 300 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - await_consumer: { name: s1, received: 50 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker --accept members-ready", as: undone, exit: 1, says: ["cannot accept two more members"] }
  - await_stopped: service
  - consume: { on: legacy, topics: [views], as: s2, group: ranker }
  - await_consumer: { name: s2, assigned: 1, received: 10 }
  - resume: service
  - await_command: { name: undone }
  - await_consumer: { name: s1, assigned: 1, more: 50 }
  - await_consumer: { name: s2, assigned: 1, more: 50 }
  - towpath: { run: "cutover views --group ranker --accept members-ready", exit: 3, says: ["group.max.size is 3"] }
  - stop_consumer: { name: s2 }
  - await_consumer: { name: s1, assigned: 2, more: 10 }
  - stop: service
  - environment: { of: service }
  - start: service
  - consume: { on: target, topics: [views], as: t1, group: ranker }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views --group ranker" }
  - await_consumer: { name: t1, assigned: 2, more: 10 }
  # With the holder they are three.
  - consume: { on: legacy, topics: [views], as: s3, group: ranker }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ source_members: 2 }] } }
  - towpath: { run: "rollback views --group ranker", says: ["the group has reached group.max.size"] }
  - await_consumer: { name: s1, assigned: 1, more: 10 }
  - await_consumer: { name: s3, assigned: 1, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, s3, t1], loads: [load], repeats: none, errors_max: 0 }
