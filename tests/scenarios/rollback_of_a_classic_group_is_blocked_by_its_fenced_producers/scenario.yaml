claim: A rollback to held instances whose producer was fenced is blocked, also for a classic group whose plan lacks `streams` and `keep_idle_producers`.
tier: full
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target } }
declared:
  - { contains: "all listed producers are fenced", why: the plan stops the members at once }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, commit: auto }
  - await_consumer: { name: s1, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --accept members-ready --dry-run", within_s: 30 }
  - towpath: { run: "cutover views --accept members-ready" }
  - towpath: { run: "rollback views --dry-run --json", within_s: 15, exit: 3, says: ["has fenced ranker-0"] }
  - towpath: { run: "rollback views --accept fenced-producers" }
  - finish: { load: load }
