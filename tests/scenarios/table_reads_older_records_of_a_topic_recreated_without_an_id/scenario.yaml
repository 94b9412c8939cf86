claim: Without topic IDs, an accepted gap skips no record of a re-created topic, whatever its timestamp, and the diff names the gap.
tier: all
nodes:
  target: { cluster: "2.1.1" }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: the table has halted, why: the topic is re-created }
steps:
  - topic: { on: target, name: views, partitions: 1 }
  - produce: { on: target, topic: views, as: a, records: { seed: 1, count: 20, now: true } }
  - towpath: { run: "table apply table.yaml --wait" }
  - towpath: { run: "table pause shop.views" }
  - delete_topic: { on: target, topic: views }
  - topic: { on: target, name: views, partitions: 1, configs: { retention.ms: "-1" } }
  - produce: { on: target, topic: views, as: b, records: { seed: 2, count: 30 } }
  - towpath: { run: "table resume shop.views", exit: 3, says: [--accept gap] }
  - towpath: { run: "table resume shop.views --accept gap --json", json: { outcome: { table: { rows: 50 } } } }
  - towpath: { run: "table diff shop.views", says: ["accepted gaps: on target, partition 0 continues at offset 0 instead of 20"] }
