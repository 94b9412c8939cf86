claim: A standby that takes over during the canary's move continues the migration to a Kafka cluster, with its soaks, and reverses the link only after the shared group has moved.
tier: all
timeout_s: 400
nodes:
  legacy: { cluster: towpath }
  target: { kafka: { version: "4.1.1" } }
  first: { serve: { target: target, config: { name: first } } }
  second: { serve: { target: target, config: { name: second }, standby: true } }
steps:
  - stop: second
  - kill: first
  - environment: { of: first, set: { TOWPATH_FAILPOINT: "cutover:before:switch" } }
  - start: first
  - start: second
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: r1, group: ranker }
  - consume: { on: legacy, topics: [views], as: c1, group: canary }
  - consume: { on: legacy, topics: [views], as: a1, group: archiver }
  - await_consumer: { name: a1, more: 10 }
  - towpath: { run: "migrate views.yaml archive.yaml --detach --service http://${first.http}" }
  - consume: { on: target, topics: [views], as: r2, group: ranker }
  - towpath: { run: "status views --json --service http://${first.http}", within_s: 60, says: ["canary's owners"], json: { groups: { $contains: { held_members: 1 } } } }
  - expect_quiet: { consumer: r2, for_ms: 4000 }
  - consume: { on: target, topics: [views], as: c2, group: canary }
  - await_exit: { node: first }
  - page: { of: second, path: /readyz }
  - await_consumer: { name: c2, more: 10 }
  - await_consumer: { name: r2, more: 10 }
  - towpath: { run: "migrate views --service http://${second.http}", as: migration, says: ["waiting for family archive"] }
  # These records take longer than the soak.
  - await_consumer: { name: r2, more: 400 }
  - towpath: { run: "status views --service http://${second.http}", says: ["next: cut over the producers", "waiting for family archive"] }
  - consume: { on: target, topics: [views], as: a2, group: archiver }
  - await_command: { name: migration, within_s: 120 }
  - towpath: { run: "operations --all --json --service http://${second.http}", says: ["soak before wave 2 of 2 passed", "soak before wave 3 of 3 passed"] }
  - towpath: { run: "status views --json --service http://${second.http}", json: { producers: { side: target } } }
  - finish: { load: load }
  - expect_delivered: { consumers: [r1, r2], loads: [load], renumbered: true, repeats: none }
  - expect_delivered: { consumers: [c1, c2], loads: [load], renumbered: true, repeats: none }
  - expect_delivered: { consumers: [a1, a2], loads: [load], renumbered: true, repeats: none }
