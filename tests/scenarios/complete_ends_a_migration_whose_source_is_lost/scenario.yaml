claim: A migration whose source is gone ends on a person's word, whether its family runs or cannot start, and its clients continue on the target.
tier: full
matrix: { restarts: ["1"] }
matrix_all: { restarts: ["0", "1"] }
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: legacy, why: the source is killed }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: before, records: { count: 50, seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 50 }
  - stop_consumer: { name: old }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "cutover views" }
  - towpath: { run: "cutover views --producers --accept-direct" }
  - kill: legacy
  - towpath: { run: "complete views", exit: 3 }
  - towpath: { run: "evidence list views", says: ["complete was blocked"] }
  - repeat:
      times: ${restarts}
      steps: [{ kill: service }, { start: service }]
  - towpath: { run: "complete views --json", exit: 3, says: ["--accept source-lost"] }
  - towpath: { run: "complete views --accept source-lost --dry-run", says: ["dry run"] }
  - towpath: { run: "complete views --accept source-lost", says: ["the migration has ended"] }
  - produce: { on: target, topic: views, as: after, records: { count: 50, seed: 2, bytes_max: 200, now: true } }
  - expect_delivered: { consumers: [old, new], loads: [before, after], repeats: none }
  - towpath: { run: "status views", says: ["views: completed since"] }
  - towpath: { run: "evidence list views --json", says: ["records after the last diff were not compared", "--accept source-lost"] }
