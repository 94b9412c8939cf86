claim: If no topic ID shows that a log is new, an accepted gap skips none of its records, whatever their timestamps, and the diff names the gap.
tier: all
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: the table has halted, why: the broker is restored from a backup }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - stop: service
  - stop: legacy
  - shell: { run: "cp -a ${legacy.dir}/data backup" }
  - start: legacy
  - start: service
  - produce: { on: legacy, topic: views, as: a, records: { seed: 1, count: 20, now: true } }
  - towpath: { run: "table apply table.yaml --wait" }
  - towpath: { run: "table pause shop.views" }
  - stop: service
  - stop: legacy
  - shell: { run: "mv ${legacy.dir}/data lost && mv backup ${legacy.dir}/data" }
  - start: legacy
  - start: service
  - produce: { on: legacy, topic: views, as: b, records: { seed: 2, count: 30 } }
  - towpath: { run: "table resume shop.views", exit: 3, says: [--accept gap] }
  - towpath: { run: "table resume shop.views --accept gap --json", json: { outcome: { table: { rows: 50 } } } }
  - towpath: { run: "table diff shop.views", says: ["accepted gaps: on legacy, partition 0 continues at offset 0 instead of 20"] }
