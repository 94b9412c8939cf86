claim: A migration is typed from its first link to its end; then the topics are ordinary ones, its clients work on, and nothing of it can go back.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "4.4.0" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 300, records: { seed: 1, bytes_max: 500 } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - towpath: { run: "status ranker", exit: 1, says: ["specify its family, views"] }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "complete views", exit: 3, says: ["not on the target: ranker"] }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: new, more: 100 }
  - towpath: { run: "complete views", exit: 3, says: ["producers", "cutover views --producers"] }
  - towpath: { run: "cutover views --producers" }
  - await_consumer: { name: new, more: 100 }
  - stop_consumer: { name: old }
  - towpath: { run: "complete views --accept-no-stop --dry-run", says: ["dry run"] }
  - towpath: { run: "complete views --reason done", says: ["the migration has ended"] }
  - await_consumer: { name: new, more: 100 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load], repeats: none, errors_max: 0 }
  - towpath: { run: "status views", says: ["views: completed since", "groups and producers are permanently on the target"] }
  - towpath: { run: "rollback views --producers", exit: 1, says: ["was completed at"] }
  - towpath: { run: "complete views", says: ["the migration has ended"] }
  - tool: { on: target, tool: configs, arguments: "--describe --topic views", lacks: ["towpath.mirror"] }
  - page: { of: service, path: "/metrics", lacks: ["towpath_linker_group_alarms{"] }
