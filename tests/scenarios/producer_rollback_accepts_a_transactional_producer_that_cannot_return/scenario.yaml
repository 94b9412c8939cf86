claim: A stopped producer whose transactions the broker may not forward blocks a producer rollback, unless the operator accepts that risk by its name or with the released option --accept-outage.
tier: full
nodes:
  legacy: { kafka: { version: "3.9.1", users: [towpath] } }
  target: { broker: { users: [towpath], config: { sources: { legacy: {} } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - tool: { on: legacy, tool: acls, arguments: &all "--add --allow-principal User:towpath --operation All --topic * --group * --cluster" }
  - tool: { on: target, tool: acls, arguments: *all }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: till, transactions: { size: 10, ends: [commit, abort] }, records: { seed: 1, count: 40, bytes_max: 200, now: true } }
  - towpath: { run: "rollback views --producers", exit: 3, says: [transactions-of-till, --accept stranded-transactions] }
  - towpath: { run: "rollback views --producers --accept-outage --dry-run", says: ["towpath rollback views --producers --accept"] }
  - towpath: { run: "rollback views --producers --accept stranded-transactions" }
  - expect_topic: { on: legacy, topic: views, holds: [till] }
