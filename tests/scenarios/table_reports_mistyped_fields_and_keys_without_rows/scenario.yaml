claim: A masked field of another type raises an alarm until it is acknowledged, and an erasure counts the keys that matched no row.
tier: full
nodes:
  target: { broker: {} }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
steps:
  - topic: { on: target, name: views, partitions: 1 }
  - produce: { on: target, topic: views, as: a, records: { count: 5, keys: 1, now: true } }
  - towpath: { run: "table apply table.yaml --wait", says: [from 5 records] }
  - stop: service
  - start: service
  - towpath: { run: "table status --json", says: ["from 5 records, last item in partition 0 at offset 4"], within_s: 30 }
  - towpath: { run: "table resume shop.views --json", json: { outcome: { table: { alarms: [] } } } }
  - shell: { run: "test $(TOWPATH_SERVICE=http://${service.http} $TOWPATH table erase shop.views --key key-0 --dry-run 2>&1 | grep -c would) = 1" }
  - towpath: { run: "table erase shop.views --key key-0 --key kye-1 --now", says: ["5 rows of 1 key removed; 1 key matched no row"] }
