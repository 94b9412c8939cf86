claim: Without the permission to pad, transactions are written back at other offsets and the diff is empty; the producers return once the link may pad with empty transactions, and also after direct writes in transactions.
tier: full
matrix: { "source brokers": [3.9.1 1] }
matrix_all: { "source brokers": [2.8.2 1, 3.9.1 1, 4.1.1 3, 4.2.0 1] }
timeout_s: 280
nodes:
  legacy:
    kafka:
      version: "${source}"
      brokers: ${brokers}
      users: [towpath]
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "cannot pad the offsets", why: the service may not pad at first }
  - { contains: "direct writes on the source", why: a producer writes to the source after the cutover }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:towpath --operation All --topic * --group *" }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:towpath --operation Describe --operation DescribeConfigs --cluster" }
  - towpath: { run: "link plan.yaml --accept open-target" }
  - towpath: { run: "cutover views --producers --dry-run", says: ["views.towpath-padding-"] }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: till, transactions: { size: 10, ends: [commit, abort] }, records: { seed: 1, count: 100, bytes_max: 200, now: true } }
  - towpath: { run: "diff views" }
  - expect_topic: { on: legacy, topic: views, holds: [till], copied: [till] }
  - towpath: { run: "status views", within_s: 30, says: ["cannot pad"] }
  - towpath: { run: "rollback views --producers", exit: 3, says: ["--transactional-id 'views.towpath-padding-'"] }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:towpath --operation Write --resource-pattern-type prefixed --transactional-id views.towpath-padding-" }
  - towpath: { run: "rollback views --producers" }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: live, background: true, rate: 100, transactions: { size: 7, ends: [commit, abort] }, records: { seed: 4, bytes_max: 200, now: true } }
  - await_acked: { load: live, more: 50 }
  - kill: service
  - produce: { on: target, topic: views, as: bulk, transactions: { size: 500, ends: [abort, commit] }, records: { seed: 5, count: 1000, bytes_max: 200, now: true } }
  - start: service
  - towpath: { run: "rollback views --producers --dry-run", within_s: 60 }
  - towpath: { run: "rollback views --producers" }
  - await_acked: { load: live, more: 20 }
  - finish: { load: live }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: legacy, topic: views, as: direct, transactions: { size: 10, ends: [abort, commit] }, records: { seed: 2, count: 20, bytes_max: 200, now: true } }
  - expect_topic: { on: legacy, topic: views, holds: [till, live, bulk, direct], copied: [till, live, bulk] }
  - towpath: { run: "rollback views --producers" }
  - produce: { on: target, topic: views, as: after, records: { seed: 3, count: 20, bytes_max: 200, now: true } }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: target, topic: views, holds: [till, live, bulk, direct, after], copied: [direct] }
  - towpath: { run: "diff views" }
