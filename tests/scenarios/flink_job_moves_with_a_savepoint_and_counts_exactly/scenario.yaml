claim: A running Flink job blocks the cutover; stopped with a savepoint, it moves to the bundled broker and back, and every count is exact.
tier: all   # downloads Flink
matrix: { version: ["4.1.1"] }
timeout_s: 600
nodes:
  legacy: { kafka: { version: "${version}" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - topic: { on: legacy, name: totals, partitions: 4 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 300, now: true } }
  - start_processors: { on: legacy, kind: flink }
  - await_processors: { on: legacy, partitions: 4, more: 100 }
  - towpath: { run: "cutover views --dry-run", exit: 3, says: ["without joining the group"], within_s: 60 }
  - shell: { run: "touch stop" }
  - shell: { run: "test ! -e stop", within_s: 60 }
  - towpath: { run: "cutover views --producers" }
  - start_processors: { on: target, kind: flink }
  - await_processors: { on: target, partitions: 4, more: 200 }
  - shell: { run: "touch stop" }
  - shell: { run: "test ! -e stop", within_s: 60 }
  - towpath: { run: "rollback views --producers" }
  - start_processors: { on: legacy, kind: flink }
  - await_processors: { on: legacy, partitions: 4, more: 200 }
  - finish: { load: load }
  - expect_processed: { on: legacy, load: load }
  - expect_processed: { on: target, load: load }
