claim: After the producer cutover, the source's records are deleted by a shorter retention and by DeleteRecords. The target keeps every record through a removed override, a rollback, a restart and the completion.
tier: full
matrix: { "target other": [towpath towpath, other 3.9.1] }
timeout_s: 360
nodes:
  legacy: { kafka: { version: "3.9.1", properties: { log.retention.check.interval.ms: "500", log.initial.task.delay.ms: "500" } } }
  towpath: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  other: { cluster: "${other}" }
  service: { serve: { target: "${target}", config: { limits: { topic_check_ms: 500 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 2, configs: { retention.ms: "2592000000" } }
  - topic: { on: legacy, name: carts, partitions: 1, configs: { retention.ms: "2592000000" } }
  - produce: { on: legacy, topic: views, as: views, records: { values: orders, count: 600, now: true } }
  - produce: { on: legacy, topic: carts, as: carts, records: { values: orders, count: 600, now: true } }
  - tool: { on: legacy, tool: consumer-groups, arguments: "--group ranker --topic views --topic carts --reset-offsets --to-latest --execute" }
  - shell: { run: "sed -i s/TARGET/${target}/ plan.yaml" }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --accept members-ready" }
  - towpath: { run: "cutover views --producers --accept direct-writers" }

  - alter_topic: { on: legacy, name: views, configs: { retention.ms: "1000" } }
  - delete_records: { on: legacy, topic: carts, partition: 0, before: 600 }
  - await_records: { on: legacy, topic: views, at_most: 0 }
  - tool: { on: "${target}", tool: configs, arguments: "--alter --topic views --delete-config retention.ms" }
  - towpath: { run: "status views", within_s: 30, says: &kept ["only the target has 600 offsets of views", "only the target has 600 offsets of carts"] }

  - towpath: { run: "rollback views --producers" }
  - kill: service
  - start: service
  - produce: { on: legacy, topic: carts, as: later, records: { seed: 2, count: 10, bytes_max: 500, now: true } }
  - await_ends: { on: "${target}", reach: legacy, topics: [carts] }
  - towpath: { run: "status views", within_s: 30, says: *kept }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --producers --accept direct-writers" }
  - towpath: { run: "complete views --accept no-stop --when-ready=3m", says: *kept }

  - tool: { on: "${target}", tool: configs, arguments: "--describe --topic views", says: ["retention.ms=2592000000"] }
  - expect_topic: { on: "${target}", topic: views, holds: [views] }
  - expect_topic: { on: "${target}", topic: carts, holds: [carts, later] }
