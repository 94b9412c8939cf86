claim: A family of a shop's real orders is mirrored, compared, moved with both its groups, and back, while orders keep coming.
tier: full
timeout_s: 300
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: orders, partitions: 4 }
  - produce: { on: legacy, topic: orders, as: past, codec: zstd, records: { values: orders, count: 2000 } }
  - produce: { on: legacy, topic: orders, as: now, codec: zstd, background: true, rate: 80, records: { values: orders, seed: 7 } }
  - consume: { on: legacy, topics: [orders], as: popularity, group: popularity, go_on: true }
  - consume: { on: legacy, topics: [orders], as: inventory, group: inventory, client: java, go_on: true }
  - await_consumer: { name: popularity, received: 1000 }
  - await_consumer: { name: inventory, received: 1000 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff orders --json", json: { outcome: { differences: 0 } } }
  - consume: { on: target, topics: [orders], as: popularity_there, group: popularity }
  - consume: { on: target, topics: [orders], as: inventory_there, group: inventory, client: java }
  - towpath: { run: "cutover orders --json", within_s: 60, json: { exit_code: 0 } }
  - await_consumer: { name: popularity_there, more: 200 }
  - await_consumer: { name: inventory_there, more: 200 }
  # Before the rollback, or they would resume after their successors, and expect_delivered lists consumers in order.
  - stop_consumer: { name: popularity }
  - stop_consumer: { name: inventory }
  - towpath: { run: "rollback orders --accept members-ready --json", json: { exit_code: 0 } }
  - consume: { on: legacy, topics: [orders], as: popularity_again, group: popularity }
  - consume: { on: legacy, topics: [orders], as: inventory_again, group: inventory, client: java }
  - await_consumer: { name: popularity_again, more: 50 }
  - await_consumer: { name: inventory_again, more: 50 }
  - finish: { load: now }
  - expect_delivered: { consumers: [popularity, popularity_there, popularity_again], loads: [past, now], repeats: uncommitted, evicted: [popularity, popularity_there], within_s: 120 }
  - expect_delivered: { consumers: [inventory, inventory_there, inventory_again], loads: [past, now], repeats: uncommitted, evicted: [inventory, inventory_there], within_s: 120 }
