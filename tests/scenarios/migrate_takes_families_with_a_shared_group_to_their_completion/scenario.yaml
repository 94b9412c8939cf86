claim: One command checks and links two families, says whom they wait for, survives a kill, and moves groups and producers without an override; a completion waits for all of that.
tier: full
timeout_s: 240
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - consume: { on: legacy, topics: [views], as: r1, group: ranker }
  - consume: { on: legacy, topics: [views], as: a1, group: archiver }
  - towpath: { run: "migrate archive.yaml views.yaml --dry-run", says: ["1. link views.yaml", "3. cut over each group when it is redeployed: ranker", "4. cut over the producers", "from ${legacy.bootstrap} to ${target.bootstrap}"] }
  - towpath: { run: "migrate views.yaml wrong.yaml", exit: 1, says: [missing, "nothing was changed"] }
  - towpath: { run: "status --json", json: { families: [] } }
  - towpath: { run: "migrate archive.yaml views.yaml", as: migration, says: ["migrate of 2 families: done", "archive: cut over archiver"] }
  - towpath: { run: "status archive", within_s: 30, says: ["next: cut over archiver (by migrate-"] }
  - produce: { on: target, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: target, topics: [views], as: r2, group: ranker }
  - towpath: { run: "status", within_s: 30, says: ["waiting for ranker's owners: 1 of 2 instances still connects to the source"] }
  - kill: service
  - start: service
  - stop_consumer: { name: r1 }
  - towpath: { run: "status views", within_s: 120, says: ["views: writing back", "next: complete the migration", "waiting for family archive: archiver must move first"] }
  - towpath: { run: "complete views --accept no-stop --when-ready=100ms", exit: 3, says: ["archiver of family archive"] }
  - towpath: { run: "complete --all --accept no-stop --when-ready", as: completion, says: ["complete of 2 families: done"] }
  - consume: { on: target, topics: [views], as: a2, group: archiver }
  - await_consumer: { name: a2, more: 10 }
  - stop_consumer: { name: a1 }
  - await_command: { name: migration }
  - await_command: { name: completion }
  - shell: { run: "cat towpath-recovery/views/ranker.migrate.txt", says: ["views,0,", "views,1,"] }
  - towpath: { run: "migrate views.yaml", says: ["views is already completed"] }
  - finish: { load: load }
  - expect_delivered: { consumers: [r1, r2], loads: [load], repeats: none, errors_max: 0 }
  - expect_delivered: { consumers: [a1, a2], loads: [load], repeats: none, errors_max: 0 }
  - delete_topic: { on: target, topic: views }
  - towpath: { run: "migrate views.yaml", exit: 1, says: ["its topics have since been deleted", "a new name under `family:`"] }
  - towpath: { run: "migrate archive.yaml", exit: 1, says: ["family archive is completed, but"] }
