claim: A family moves with its canary first. The soak stops when nobody reads the canary any more, the next call goes on with the other groups, and a rollback takes all of them back.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: ranker, group: ranker }
  - consume: { on: legacy, topics: [views], as: archive, group: archive }
  - consume: { on: legacy, topics: [views], as: counter, group: counter }
  - await_consumer: { name: ranker, received: 20 }
  - await_consumer: { name: archive, received: 20 }
  - await_consumer: { name: counter, assigned: 2, received: 60 }
  - stop_consumer: { name: counter }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: new-ranker, group: ranker }
  - consume: { on: target, topics: [views], as: new-archive, group: archive }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: { $contains: { record: { group: ranker }, held_members: 1 } } } }
  - towpath: { run: "cutover views --dry-run", says: ["wave 1: ranker; then a soak of 25", "wave 2: archive, counter"] }
  - towpath: { run: "cutover views", as: first, exit: 3, says: ["the group has no consumers on the target", "towpath rollback views"] }
  - await_consumer: { name: new-ranker, assigned: 2, more: 20 }
  - towpath: { run: "status", within_s: 20, says: ["seconds of the soak before wave 2 of 2"] }
  - stop_consumer: { name: new-ranker }
  - await_command: { name: first }
  - expect_quiet: { consumer: new-archive, for_ms: 500 }
  - consume: { on: target, topics: [views], as: newer-ranker, group: ranker }
  - await_consumer: { name: newer-ranker, assigned: 2, more: 20 }
  # The service may start anew meanwhile: the journal knows what has moved, and when.
  - stop: service
  - start: service
  - towpath: { run: "cutover views --json", json: { exit_code: 0, outcome: { moves: [{ group: ranker, result: nothing_to_do }, { group: archive, result: moved }, { group: counter, result: moved }] } } }
  - await_consumer: { name: new-archive, assigned: 2, more: 20 }
  - towpath: { run: "rollback views --json", json: { exit_code: 0, outcome: { moves: [{ group: counter }, { group: archive }, { group: ranker }] } } }
  - await_consumer: { name: ranker, assigned: 2, more: 20 }
  - await_consumer: { name: archive, assigned: 2, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [ranker, new-ranker, newer-ranker], loads: [load], repeats: none }
  - expect_delivered: { consumers: [archive, new-archive], loads: [load], repeats: none }
