claim: A live group that reads topics of two families moves to the target and back while producers write to both; nothing is lost, and the link of the other topic cannot be cancelled meanwhile.
tier: full
timeout_s: 240
nodes:
  # As an unprepared source has it: the first join of an empty group is delayed, which `link` reports.
  legacy: { kafka: { version: "3.9.1", properties: { group.initial.rebalance.delay.ms: "300" } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: stock, partitions: 2 }
  - topic: { on: legacy, name: prices, partitions: 3 }
  - produce: { on: legacy, topic: stock, as: stock, background: true, rate: 40, records: { seed: 1, bytes_max: 2000 } }
  - produce: { on: legacy, topic: prices, as: prices, background: true, rate: 40, records: { seed: 2, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [stock, prices], as: s1, group: shelf, go_on: true }
  - await_consumer: { name: s1, assigned: 5, received: 50 }
  - towpath: { run: "link inventory.yaml", exit: 1, says: ["prices is under uses, but no other plan mirrors it"] }
  - towpath: { run: "link pricing.yaml" }
  - towpath: { run: "link inventory.yaml --dry-run", says: ["towpath link inventory.yaml", "would mirror 1 topic"] }
  - towpath: { run: "link inventory.yaml", says: ["! legacy delays the first join of an empty group by 300ms"] }
  - towpath: { run: "diff pricing" }
  - towpath: { run: "diff inventory" }
  - consume: { on: target, topics: [stock, prices], as: t1, group: shelf }
  - towpath: { run: "status inventory --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover inventory --group shelf --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 5, more: 50 }
  - finish: { load: prices }
  # The fence member commits the offsets of both families' topics at the source.
  - expect_offsets: { on: target, group: shelf, topic: prices, same_as: legacy }
  - towpath: { run: "cancel pricing", exit: 1, says: ["shelf of family inventory", "roll back these groups"] }
  - stop: service
  - start: service
  - towpath: { run: "status inventory --json", within_s: 30, json: { groups: [{ alarms: [] }] } }
  - produce: { on: legacy, topic: prices, as: later, background: true, rate: 40, records: { seed: 3, bytes_max: 2000 } }
  - await_consumer: { name: t1, more: 100 }
  - towpath: { run: "rollback inventory --group shelf --accept members-ready --json", json: { exit_code: 0 } }
  - stop_consumer: { name: s1 }
  - consume: { on: legacy, topics: [stock, prices], as: s2, group: shelf }
  - await_consumer: { name: s2, assigned: 5, more: 50 }
  - finish: { load: stock }
  - finish: { load: later }
  - expect_delivered: { consumers: [s1, s2, t1], loads: [stock, prices, later], repeats: uncommitted, evicted: [s1, s2, t1], within_s: 120 }
  - stop_consumer: { name: s2 }
  - towpath: { run: "cancel pricing" }
  - towpath: { run: "link inventory.yaml --dry-run", exit: 1, says: ["no other plan mirrors it"] }
