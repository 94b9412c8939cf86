claim: After a cutover with the override, a producer that was forgotten at the source is found by its exact offsets; its records come over once, also through a crash, the source stays complete, and groups and producers go on moving both ways.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "direct writes on the", why: somebody writes to the source directly }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - produce: { on: target, topic: views, as: first, records: { seed: 1, count: 500, partition: 0, bytes_max: 500, now: true } }
  - towpath: { run: "cutover views --producers --accept direct-writers" }
  - produce: { on: target, topic: views, as: second, records: { seed: 2, count: 500, partition: 0, bytes_max: 500, now: true } }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - towpath: { run: "strays list views", says: ["no direct writes"] }
  - produce: { on: legacy, topic: views, as: forgotten, records: { seed: 3, count: 50, partition: 0, bytes_max: 500, now: true } }
  - towpath: { run: "status views", within_s: 60, says: ["views-0: direct writes on the source, from offset 1000 to 1049"] }
  - metric: { of: service, name: towpath_linker_stray_partitions, at_least: 1 }
  - produce: { on: target, topic: views, as: third, records: { seed: 4, count: 500, partition: 0, bytes_max: 500, now: true } }
  - await_consumer: { name: old, received: 1550 }
  - kill: service
  - produce: { on: legacy, topic: views, as: again, idempotent: false, records: { seed: 5, count: 50, partition: 0, bytes_max: 500, now: true } }
  - produce: { on: target, topic: views, as: fourth, records: { seed: 6, count: 100, bytes_max: 500, now: true } }
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "strays:written" } }
  - start: service
  - await_consumer: { name: old, received: 1700 }
  - towpath: { run: "strays list views", says: ["100 records written directly and not yet copied", "1000 to 1049, 1550 to 1599"] }
  - towpath: { run: "diff views", exit: 4, says: ["views-0 has direct writes that exist only on the source"] }
  - towpath: { run: "offsets translate views --topic views --partition 0 --offset 1200 --json", json: { translated: 1150 } }
  - shell: { run: "$TOWPATH strays copy views --service http://${service.http} || true", as: killed }
  - await_exit: { node: service }
  - environment: { of: service }
  - start: service
  - await_command: { name: killed }
  - towpath: { run: "status views", within_s: 30 }
  - towpath: { run: "strays copy views", says: ["100 records copied"] }
  - towpath: { run: "strays copy views", says: [": 0 records copied"] }
  - towpath: { run: "cutover views" }
  - towpath: { run: "rollback views --producers" }
  - produce: { on: target, topic: views, as: fifth, records: { seed: 7, count: 100, bytes_max: 500, now: true } }
  - expect_delivered: { consumers: [old, new], loads: &all [first, second, forgotten, third, again, fourth, fifth], renumbered: true, repeats: none }
  - expect_topic: { on: target, topic: views, holds: *all, copied: [forgotten, again] }
  - expect_topic: { on: legacy, topic: views, holds: *all, copied: [third, fourth] }
  - towpath: { run: "diff views --anew" }
  - towpath: { run: "cutover views --producers --accept direct-writers" }
  - produce: { on: legacy, topic: views, as: last, records: { seed: 8, count: 5, bytes_max: 500, now: true } }
  - stop_consumer: { name: old }
  - towpath: { run: "complete views --accept-no-stop", exit: 3, says: ["towpath strays copy views"] }
  - towpath: { run: "rollback views", exit: 3, says: ["towpath strays copy views"] }
  - towpath: { run: "strays copy views", says: ["5 records copied"] }
  - towpath: { run: "complete views --accept-no-stop", says: ["the migration has ended"] }
