claim: A table has only the committed records, continues on a standby, halts when its topic loses records, and signs all of that.
tier: fast
matrix: { cluster: [towpath] }
matrix_all: { cluster: [towpath, "2.1.1", "4.1.1"] }
nodes:
  target: { cluster: "${cluster}" }
  first: { serve: { target: target, config: &lake { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
  second: { serve: { target: target, config: *lake, standby: true } }
declared:
  - { contains: the table has halted, why: unread records are deleted }
steps:
  - topic: { on: target, name: views, partitions: 2 }
  - produce: { on: target, topic: views, as: a, transactions: { size: 20, ends: [abort, commit] }, records: { count: 80, partition: 1 } }
  - towpath: { run: "table draft --cluster target --topic views", says: [views.table.yaml, item] }
  - towpath: { run: "table apply views.table.yaml --dry-run", says: ["40 records sampled", sku-], within_s: 10 }
  - towpath: { run: "table status --json", json: { tables: [] } }
  - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { rows: 40, state: running } } } }
  - page: { of: first, path: /iceberg/v1/namespaces/shop/tables/views, says: [metadata-location, table-uuid] }
  - page: { of: first, path: /iceberg/v1/namespaces/shop/tables/other, status: 404, says: [NoSuchTableException] }
  - page: { of: first, path: /console/tables/shop.views, says: [iceberg_scan, not masked] }
  - stop: first
  - produce: { on: target, topic: views, as: b, records: { count: 10, partition: 0, headerless: true } }
  - metric: { of: second, name: towpath_linker_table_rows, at_least: 50, at_most: 50 }
  - stop: second
  - start: first
  - towpath: { run: status, says: ["10 records could not be decoded"], within_s: 30 }
  - towpath: { run: "table diff shop.views --json", json: { outcome: { diff: { verdict: pass, compared: 50 } } } }
  - towpath: { run: "table pause shop.views" }
  - produce: { on: target, topic: views, as: c, records: { count: 10, partition: 0 } }
  - delete_records: { on: target, topic: views, partition: 0, before: 15 }
  - towpath: { run: "table resume shop.views", exit: 3, says: [halted, --accept gap] }
  - metric: { of: first, name: towpath_linker_table_stopped, at_least: 1 }
  - towpath: { run: "table resume shop.views --accept gap --json", json: { outcome: { table: { rows: 55, state: running, alarms: [] } } } }
  - page: { of: first, path: /v1/families/shop.views/evidence/report, says: [verdict bad, "offset 15 instead of 10", "50 of 50 rows"] }
  - stop: first
  - shell: { run: "mv lake unmounted" }
  - start: first
  - towpath: { run: "table status", says: [halted, no longer has the table], within_s: 30 }
  - towpath: { run: "table erase shop.views --key nobody-4711" }
  - towpath: { run: "table remove shop.views", exit: 3, says: ["1 key is pending"] }
  - towpath: { run: "table remove shop.views --accept unerased" }
  - page: { of: first, path: /metrics, lacks: [shop.views] }
  - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { rows: 45 } } } }
