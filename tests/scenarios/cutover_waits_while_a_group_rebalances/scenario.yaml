claim: Kafka hides the assignor of a rebalancing group, so the gate orderly-stop blocks its cutover until the group is stable.
tier: all   # waits for a session timeout
timeout_s: 180
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, records: { seed: 1, count: 40, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: crashed, group: ranker, properties: { session.timeout.ms: 45000 } }
  - await_consumer: { name: crashed, received: 40 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - stop_consumer: { name: crashed, kill: true }
  - consume: { on: legacy, topics: [views], as: restarted, group: ranker }
  - towpath: { run: "cutover views --accept members-ready --dry-run --json", within_s: 35, exit: 3, says: ["does not show the assignor"] }
  - await_consumer: { name: restarted, assigned: 2 }
  - towpath: { run: "cutover views --accept members-ready --json", json: { outcome: { moves: [{ evicted: [] }] } } }
