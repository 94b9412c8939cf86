claim: Without `keep_idle_producers`, the cutover of a KIP-848 group fences its producers, and a rollback to the same instances is blocked.
tier: all
timeout_s: 400
nodes:
  legacy: { kafka: { version: "4.1.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "all listed producers are fenced", why: the plan does not set keep_idle_producers }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - topic: { on: legacy, name: totals, partitions: 4 }
  - start_processors: { on: legacy, kind: loop-848 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 300, now: true } }
  - start_processors: { on: target, kind: loop-848 }
  - await_processors: { on: legacy, partitions: 4, more: 5 }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - towpath: { run: "cutover views --producers" }
  - await_processors: { on: target, partitions: 4, more: 5 }
  - towpath: { run: "rollback views --producers", exit: 3, says: ["has fenced ranker-0, ranker-1"] }
  - towpath: { run: "rollback views --producers --accept fenced-producers --dry-run", says: ["towpath rollback views --producers --accept fenced-producers"] }
  - finish: { load: load }
  - expect_processed: { on: target, load: load }
