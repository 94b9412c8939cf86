claim: If `complete` cannot read the target's end offsets, the table that it leaves behind later finds the target's own records by their content.
tier: all
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: legacy, why: the source is killed }
  - { contains: target, why: the target is stopped }
  - { contains: the table has halted, why: its warehouse is unmounted }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: a, records: { seed: 1, count: 50, now: true } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "pause views" }
  - produce: { on: legacy, topic: views, as: unmirrored, records: { seed: 2, count: 7, now: true } }
  - towpath: { run: "table apply table.yaml --wait" }
  - kill: service
  - kill: legacy
  - shell: { run: "mv lake unmounted" }
  - start: service
  - towpath: { run: "table status", says: [halted], within_s: 30 }
  - stop: target
  - towpath: { run: "complete views --accept source-lost --accept unmoved --accept tables", says: [stays on legacy] }
  - start: target
  - produce: { on: target, topic: views, as: b, records: { seed: 3, count: 10, now: true } }
  - shell: { run: "mv -T unmounted lake" }
  - towpath: { run: "table move shop.views --to target --accept gap" }
  - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { cluster: target, rows: 67 } } } }
  - towpath: { run: "table diff shop.views", says: ["accepted gaps: the move from legacy to target was not exact"] }
