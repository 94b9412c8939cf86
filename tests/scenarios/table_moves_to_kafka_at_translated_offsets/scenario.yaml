claim: A table moves to a Kafka target and back under a transactional load, and after writes to both clusters, with each record once.
tier: full
nodes:
  legacy: { cluster: towpath }
  target: { cluster: "3.9.1" }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: direct writes on the, why: a producer writes to the target }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "table apply table.yaml" }
  - produce:
      on: legacy
      topic: views
      as: load
      background: true
      rate: 200
      transactions: { size: 10, ends: [abort, commit] }
      records: { count: 1000, now: true }
  - metric: { of: service, name: towpath_linker_table_rows, at_least: 20 }
  - for_each:
      name: to
      in: [target, legacy, target, legacy]
      steps:
        - towpath: { run: "table move shop.views --to ${to}", says: [at exactly translated offsets] }
  - metric: { of: service, name: towpath_linker_table_rows, at_least: 500 }
  - finish: { load: load }
  - towpath: { run: "table pause shop.views" }
  - produce: { on: target, topic: views, as: early, records: { seed: 2, count: 20, partition: 0, now: true } }
  - produce: { on: legacy, topic: views, as: late, records: { seed: 3, count: 30, partition: 0, now: true } }
  - towpath: { run: "table resume shop.views" }
  - towpath: { run: "table move shop.views --to target", exit: 3, says: [direct writes on the target] }
  - towpath: { run: "strays copy views" }
  - towpath: { run: "table move shop.views --to target" }
  - towpath: { run: "table diff shop.views --json", json: { outcome: { diff: { verdict: pass, rows: 550, compared: 550 } } } }
