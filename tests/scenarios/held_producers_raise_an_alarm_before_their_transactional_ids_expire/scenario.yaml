claim: The status shows when the transactional IDs of held producers expire, with an alarm in time; the move has not fenced these producers.
tier: all
nodes:
  legacy: { kafka: { version: "4.1.1", properties: { transactional.id.expiration.ms: "50000" } } }
  target: { kafka: { version: "4.1.1" } }
  service: { serve: { target: target } }
declared:
  - { contains: "the transactional ID ranker-", why: the source keeps an ID for less than a minute }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - topic: { on: legacy, name: totals, partitions: 4 }
  - start_processors: { on: legacy, kind: loop }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 300, now: true } }
  - start_processors: { on: target, kind: loop }
  - await_processors: { on: legacy, partitions: 4, more: 5 }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - towpath: { run: "cutover views --producers" }
  - shell: { run: "$TOWPATH status views --service http://${service.http} || true", says: ["held producers expire at", "restart the held"], within_s: 90 }
  - towpath: { run: "rollback views --producers" }
  - await_processors: { on: legacy, partitions: 4, more: 5 }
  - finish: { load: load }
  - expect_processed: { on: legacy, load: load }
