claim: While producers write to both Kafka clusters, each record is copied once through crashes, compacted keys are repaired, and the step stays open until the source is quiet.
tier: full
matrix: { source: ["3.9.1"] }
timeout_s: 400
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { kafka: { version: "4.1.1" } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - topic: { on: legacy, name: prices, partitions: 1, configs: { cleanup.policy: compact } }
  - produce: { on: legacy, topic: views, as: late, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - await_acked: { load: late, more: 1 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: early, background: true, rate: 100, records: { seed: 2, bytes_max: 200, now: true } }
  - towpath: { run: "status views", within_s: 30, says: ["next: redeploy the producers", "records/s, the last direct write"] }
  - page: { of: service, path: /console/families/views, says: ["Partly moved", "records/s"], lacks: ["Complete the migration"] }
  - towpath: { run: "handbook views", says: ["# Moving the producers of views", "producers of views: redeploy now"] }
  - towpath: { run: "complete views --dry-run --json", exit: 3, says: ["a producer may still write", "the last direct write to views"] }
  - kill: service
  - produce: { on: legacy, topic: prices, as: old, records: { seed: 3, count: 20, keys: 20, bytes_max: 200, now: true } }
  - produce: { on: target, topic: prices, as: new, records: { seed: 4, count: 20, keys: 20, bytes_max: 200, now: true } }
  - start: service
  - towpath: { run: "status views", within_s: 60, says: ["prices: the link repeated the newest record of a reordered key 20 times"] }
  - kill: service
  - start: service
  - await_acked: { load: late, more: 500 }
  - finish: { load: late }
  - finish: { load: early }
  - towpath: { run: "status views", within_s: 180, says: ["next: complete the migration"] }
  - page: { of: service, path: /console/families/views, says: ["Complete the migration"] }
  - expect_topic: { on: target, topic: views, holds: [late, early], copied: [late] }
  - expect_topic: { on: legacy, topic: views, holds: [late, early], copied: [early] }
  - towpath: { run: "complete views", says: ["the migration has ended"] }
