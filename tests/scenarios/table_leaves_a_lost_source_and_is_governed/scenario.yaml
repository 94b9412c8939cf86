claim: The scorecard and the erasure check cover a table, a request is erased without a further command, and the table outlives a lost source.
tier: full
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: legacy, why: the source is killed }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: a, records: { seed: 1, count: 50, keys: 1, now: true } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "table apply table.yaml --wait" }
  # The scorecard fails because the clusters have no ACLs.
  - towpath: { run: "scorecard views --json", exit: 3, says: ["1 of 1 unmasked, 0 overdue", "path: table shop.views"] }
  - towpath: { run: "erasure check views --key key-0 --json", exit: 3, says: [table shop.views still contains the key] }
  - towpath: { run: "table erase shop.views --key key-0" }
  - towpath: { run: "table status --json", within_s: 30, json: { tables: [{ rows: 0, erasures_pending: 0, erasure: { verdict: pass, rows_removed: 50 } }] } }
  - towpath: { run: "erasure check views --key key-0 --json", exit: 3, says: [0 values in 1 table] }
  - towpath: { run: "pause views" }
  - produce: { on: legacy, topic: views, as: unmirrored, records: { seed: 2, count: 7, now: true } }
  - metric: { of: service, name: towpath_linker_table_rows, at_least: 7 }
  - kill: service
  - kill: legacy
  - start: service
  - towpath: { run: "table move shop.views --to target", exit: 3, says: [--accept gap] }
  - towpath: { run: "complete views --accept source-lost --accept unmoved", says: [7 offsets that target lacks] }
  - produce: { on: target, topic: views, as: b, records: { seed: 3, count: 10, now: true } }
  - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { cluster: target, rows: 17 } } } }
