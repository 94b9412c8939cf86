claim: A group reads a share of its partitions at the target and the others at the source, goes back, and moves on to the whole; no consumer sees an error or is restarted, and no record is lost or comes twice.
tier: full
matrix: { source: ["3.9.1"] }
matrix_all: { source: ["3.9.1", "4.1.1"] }
timeout_s: 240
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java }
  - await_consumer: { name: s1, assigned: 3, received: 20 }
  - await_consumer: { name: s2, assigned: 3, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, client: kafka-python }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --group ranker --partitions 2 --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 1, more: 50 }
  - await_consumer: { name: t2, assigned: 1, more: 50 }
  - await_consumer: { name: s1, assigned: 2, more: 50 }
  - await_consumer: { name: s2, assigned: 2, more: 50 }
  # Who comes meanwhile gets its part of what is read there.
  - consume: { on: legacy, topics: [views], as: s3, group: ranker, client: kafka-python }
  - await_consumer: { name: s3, assigned: 1, more: 50 }
  - towpath: { run: "cutover views --group ranker --partitions 3 --json", json: { exit_code: 0 } }
  - await_consumer: { name: s1, assigned: 1, more: 50 }
  - await_consumer: { name: s2, assigned: 1, more: 50 }
  - await_consumer: { name: s3, assigned: 1, more: 50 }
  # The recovery sheet has a position for what stayed at the source too.
  - towpath: { run: "rollback views --group ranker", says: ["Recovery sheet: towpath-recovery/views/ranker."] }
  - shell: { run: "cat towpath-recovery/views/ranker.*-rollback.txt", says: ["views,0,", "views,5,"] }
  - await_consumer: { name: s1, assigned: 2, more: 50 }
  - await_consumer: { name: s2, assigned: 2, more: 50 }
  - expect_quiet: { consumer: t1, for_ms: 1000 }
  - towpath: { run: "cutover views --group ranker --partitions 2 --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 1, more: 50 }
  - towpath: { run: "complete views --group ranker --accept-no-stop", exit: 3 }
  - consume: { on: target, topics: [views], as: t3, group: ranker }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ target_members: 3 }] } }
  - towpath: { run: "cutover views --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 2, more: 50 }
  - await_consumer: { name: t2, assigned: 2, more: 50 }
  - await_consumer: { name: t3, assigned: 2, more: 50 }
  - await_consumer: { name: s1, assigned: 0 }
  - expect_quiet: { consumer: s1, for_ms: 1000 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, s3, t1, t2, t3], loads: [load], repeats: none, errors_max: 0 }
