claim: A table has each record once after moves in both directions, crashes during a move, direct writes, cancel and complete.
tier: full
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: direct writes on the, why: a producer writes to the source after the cutover }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: a, records: { seed: 1, count: 100, now: true } }
  - towpath: { run: "table apply table.yaml" }
  - towpath: { run: "table move shop.views --to target", exit: 3, says: [no family mirrors] }
  - towpath: { run: "link plan.yaml" }
  - for_each:
      name: point
      in: [journaled, committed]
      steps:
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "table-move-${point}" } }
        - kill: service
        - start: service
        - page: { of: service, path: /readyz }
        - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { cluster: legacy } } } }
        - shell: { run: "$TOWPATH table move shop.views --to target --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
  - page: { of: service, path: /readyz }
  - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { cluster: target, rows: 100 } } } }
  - towpath: { run: "evidence list shop.views --json", says: ["moved from legacy to target, at identical offsets"] }
  - towpath: { run: "pause views" }
  - towpath: { run: "cancel views", exit: 3, says: [table shop.views cannot move, --accept tables] }
  - towpath: { run: "resume views" }
  - towpath: { run: "cancel views", says: [table shop.views moved from target to legacy] }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers --accept direct-writers --when-ready" }
  - produce: { on: legacy, topic: views, as: forgotten, records: { seed: 2, count: 20, partition: 0, now: true } }
  - produce: { on: target, topic: views, as: b, records: { seed: 3, count: 100, now: true } }
  - metric: { of: service, name: towpath_linker_table_rows, at_least: 220 }
  - towpath: { run: "table move shop.views --to target", exit: 3, says: [towpath strays copy views] }
  - towpath: { run: "strays copy views", says: [20 records copied] }
  - towpath: { run: "complete views --accept no-stop", says: [table shop.views moved from legacy to target] }
  - produce: { on: target, topic: views, as: c, records: { seed: 4, count: 30, now: true } }
  - towpath: { run: "table diff shop.views --json", json: { outcome: { diff: { verdict: pass, rows: 250, compared: 250 } } } }
