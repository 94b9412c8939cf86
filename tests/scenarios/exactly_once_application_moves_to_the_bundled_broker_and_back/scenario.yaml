claim: An exactly-once application moves to the bundled broker and back under load; every result is exact, no state is restored, and no instance restarts.
tier: full
matrix: { "kind key version": [streams streams 3.9.1], moves: ["1"] }
matrix_all: { "kind key version": [streams streams 3.9.1, loop name 3.9.1, loop-848 name 4.1.1], moves: ["2"] }
timeout_s: 1800
nodes:
  legacy: { kafka: { version: "${version}" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - topic: { on: legacy, name: totals, partitions: 4 }
  - start_processors: { on: legacy, kind: "${kind}", version: "${version}", properties: { acceptable.recovery.lag: "0", repartition.purge.interval.ms: "2000" } }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 300, now: true } }
  - start_processors: { on: target, kind: "${kind}", version: "${version}", properties: { acceptable.recovery.lag: "0", repartition.purge.interval.ms: "2000" } }
  - await_processors: { on: legacy, partitions: 4, more: 5 }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - await_processors: { on: legacy, partitions: 4, more: 15, restored_max: 1000 }   # its own instances may have exchanged tasks
  - repeat:
      times: ${moves}
      steps:
        - towpath: { run: "cutover views --producers" }
        - await_processors: { on: target, partitions: 4, more: 15, restored_max: 0 }
        - towpath: { run: "rollback views --producers" }
        - await_processors: { on: legacy, partitions: 4, more: 15, restored_max: 0 }
  - finish: { load: load }
  - expect_processed: { on: legacy, load: load }
  - expect_processed: { on: target, load: load }
  - towpath: { run: "diff views" }
