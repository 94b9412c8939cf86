claim: KIP-848 members on the bundled broker are held, get a share of the partitions, then all, and are stopped in order by a rollback; none sees an error, and no record is lost or redelivered.
tier: full
matrix: { source: [towpath] }
matrix_all: { source: [towpath, "4.1.1"] }
timeout_s: 240
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 200 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - await_consumer: { name: s1, assigned: 6, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, pattern: "^view.*", as: t1, group: ranker, protocol: consumer }
  - consume: { on: target, topics: [views], as: t2, group: ranker, protocol: consumer, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - expect_quiet: { consumer: t1, for_ms: 500 }
  - towpath: { run: "cutover views --group ranker --partitions 2 --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 1, more: 20 }
  - await_consumer: { name: t2, assigned: 1, more: 20 }
  - await_consumer: { name: s1, assigned: 4, more: 20 }
  - towpath: { run: "cutover views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 3, more: 20 }
  - await_consumer: { name: t2, assigned: 3, more: 20 }
  - towpath: { run: "rollback views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: s1, assigned: 6, more: 20 }
  - await_consumer: { name: t1, assigned: 0 }
  - await_consumer: { name: t2, assigned: 0 }
  - towpath: { run: "cutover views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 3, more: 20 }
  - await_consumer: { name: t2, assigned: 3, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, t1, t2], loads: [load], repeats: none, errors_max: 0 }
