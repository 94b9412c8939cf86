claim: A migration moves no ready group outside its window, while it is paused, during an alarm or after a rollback, even if the service is killed and the command is repeated.
tier: full
timeout_s: 240
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 300 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: r1, group: ranker }
  - consume: { on: legacy, topics: [views], as: a1, group: audit }
  - await_consumer: { name: r1, more: 10 }
  - shell: { run: "$TOWPATH migrate views.yaml --detach --window $(date -u -d '2 hours' +%H:00)-$(date -u -d '4 hours' +%H:00) --service http://${service.http}" }
  - consume: { on: target, topics: [views], as: r2, group: ranker }
  - towpath: { run: "status views --json", within_s: 30, says: ["the window"], json: { groups: [{ held_members: 1 }, {}] } }
  - &ranker_stays { expect_quiet: { consumer: r2, for_ms: 4000 } }
  - towpath: { run: "migrate views --pause --window 00:00-24:00 --reason freeze" }
  - kill: service
  - start: service
  - towpath: { run: "status views", within_s: 30, says: ["freeze", "towpath migrate views --resume"] }
  - *ranker_stays
  - consume: { on: legacy, topics: [views], as: f1, group: forgotten }
  - consume: { on: target, topics: [views], as: f2, group: forgotten }
  - towpath: { run: "status views", within_s: 30, says: ["to resolve an alarm: groups outside the plan"] }
  - towpath: { run: "migrate views --resume" }
  - *ranker_stays
  - stop_consumer: { name: f2 }
  - await_consumer: { name: r2, more: 10 }
  - towpath: { run: "status views", within_s: 30, says: ["next: cut over audit"] }
  - shell: { run: "cat ${service.dir}/data/recovery/views/ranker.txt", within_s: 30, says: ["views,0,", "views,1,"] }
  - towpath: { run: "complete views --when-ready", as: completion, exit: 1, says: ["a rollback was requested"] }
  - towpath: { run: "operations --json", within_s: 30, says: ["not on the target: audit"] }
  - towpath: { run: "rollback views --group ranker" }
  - await_command: { name: completion }
  - await_consumer: { name: r1, more: 10 }
  - consume: { on: target, topics: [views], as: a2, group: audit }
  - *ranker_stays
  - shell: { run: "test ! -e ${service.dir}/data/recovery/views/ranker.txt", within_s: 30 }
  - towpath: { run: "abort" }
  - kill: service
  - start: service
  - towpath: { run: "status views", within_s: 30, says: ["group ranker was rolled back"] }
  - towpath: { run: "migrate views.yaml --until consumers", as: migration, says: ["group ranker was rolled back"] }
  - *ranker_stays
  - towpath: { run: "status views --json", json: { groups: [{ record: { attempt: 2 } }, { held_members: 1, record: { attempt: 0 } }] } }
  # A group whose instances have all gone does not wait for the person.
  - stop_consumer: { name: a1 }
  - await_consumer: { name: a2, more: 10 }
  - towpath: { run: "cutover views --group ranker" }
  - await_command: { name: migration }
  - towpath: { run: "migrate views --detach" }
  - towpath: { run: "status views", within_s: 30, says: ["next: cut over the producers", "waiting for the producers' owners"] }
  - shell: { run: "rm -r towpath-recovery" }
  - towpath: { run: "watch", as: watching, exit: 1 }
  - shell: { run: "cat towpath-recovery/views/ranker.migrate.txt", within_s: 30, says: ["views,0,"] }
  - towpath: { run: "abort" }
  - await_command: { name: watching }
  - finish: { load: load }
  - expect_delivered: { consumers: [r1, r2], loads: [load], renumbered: true, repeats: none, errors_max: 0 }
  - expect_delivered: { consumers: [a1, a2], loads: [load], renumbered: true, repeats: none, errors_max: 0 }
