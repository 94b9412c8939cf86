claim: A Faust application, whose assignor has data of its own, waits on the inactive side without an error, also through restarts, and moves in both directions.
tier: full
matrix: { "source target": [3.9.1 towpath] }
matrix_all: { "source target": [3.9.1 towpath, towpath 4.1.1] }
timeout_s: 400
nodes:
  legacy: { cluster: "${source}" }
  target: { cluster: "${target}" }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  # Faust can skip records if it rebalances before a partition has a committed offset, as when its second instance starts.
  - produce: { on: legacy, topic: views, as: earlier, records: { seed: 2, count: 100, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: first, group: faust-streaming-0.15.3-faust }
  - await_consumer: { name: first, received: 100 }
  - stop_consumer: { name: first }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 200, now: true } }
  - start_applications: { on: legacy, topic: views, only: [faust] }
  - await_applications: &on_legacy { on: legacy, more: 5, within_s: 90 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - start_applications: { on: target, topic: views, only: [faust] }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - await_applications: { on: target, more: 5, within_s: 60 }
  - kill: service
  - for_each:
      name: restart
      in: []
      in_all: [source]
      steps: [{ stop: legacy }, { start: legacy }]
  - start: service
  - expect_held: { on: legacy, for_s: 5 }
  - towpath: { run: "rollback views" }
  - await_applications: *on_legacy
  - expect_held: { on: target, for_s: 2 }
  - finish: { load: load }
  # Faust does not commit when it revokes. Each of the four rebalances can redeliver its commit interval of 2.8 s.
  - expect_applications: { load: load, repeats_max: 240 }
