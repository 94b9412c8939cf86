claim: After the producer cutover, the source gets every committed record of interleaved transactions at its offset on the target, also through a kill of the service, and the producers can return.
tier: full
matrix: { source: ["4.1.1"] }
matrix_all: { source: [towpath, "2.8.2", "3.9.1", "4.1.1", "4.2.0"] }
timeout_s: 240
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: till, background: true, rate: 200, transactions: { size: 7, ends: [commit, abort, commit] }, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: views, as: plain, background: true, rate: 100, records: { seed: 2, bytes_max: 200, now: true } }
  - await_acked: { load: till, more: 50 }
  - kill: service
  # An aborted transaction that needs several requests of padding.
  - produce: { on: target, topic: views, as: bulk, transactions: { size: 500, ends: [commit, abort] }, records: { seed: 3, count: 1000, bytes_max: 200, now: true } }
  - start: service
  - await_acked: { load: till, more: 50 }
  - finish: { load: till }
  - towpath: { run: "rollback views --producers", within_s: 30 }
  - await_acked: { load: plain, more: 20 }
  - finish: { load: plain }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [till, plain, bulk] }
  - same_topics: { left: legacy, right: target, topics: [views], isolations: [read_committed], at_least: 550 }
  - towpath: { run: "diff views" }
