claim: If no saved offset shows where the target's own records begin, a table that `complete` left behind finds them by their content.
tier: all
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: legacy, why: the source is killed }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: a, records: { seed: 1, count: 50, now: true } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "pause views" }
  - produce: { on: legacy, topic: views, as: unmirrored, records: { seed: 2, count: 7, now: true } }
  - towpath: { run: "table apply table.yaml --wait" }
  # `complete` saves no end offsets for a removed table, as for a target that the table cannot read.
  - towpath: { run: "table remove shop.views" }
  - kill: service
  - kill: legacy
  - start: service
  - towpath: { run: "complete views --accept source-lost --accept unmoved" }
  - produce: { on: target, topic: views, as: b, records: { seed: 3, count: 10, now: true } }
  - start: legacy
  - towpath: { run: "table apply table.yaml --wait" }
  - towpath: { run: "table move shop.views --to target --accept gap" }
  - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { cluster: target, rows: 67 } } } }
  - towpath: { run: "table diff shop.views", says: ["accepted gaps: the move from legacy to target was not exact"] }
