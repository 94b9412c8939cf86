claim: With --deny-direct a forgotten producer is refused at the source and served at the target; a rollback lets it in again. Transactional producers stop a promotion by name.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1", users: [towpath, shop] } }
  target: { broker: { users: [towpath], config: { sources: { legacy: {} } } } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 200 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:shop --producer --topic views" }
  - tool: { on: legacy, tool: acls, arguments: &all "--add --allow-principal User:towpath --operation All --topic views --group * --transactional-id * --cluster" }
  - tool: { on: target, tool: acls, arguments: *all }
  - produce: { on: legacy, topic: views, as: before, login: &shop { user: shop }, records: { seed: 1, count: 100, bytes_max: 500, now: true } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers", exit: 3, says: ["direct-writers", "--deny-direct"] }
  - towpath: { run: "cutover views --producers --deny-direct", says: ["User:shop loses Write on views"] }
  - tool: { on: legacy, tool: acls, arguments: "--list --topic views", says: ["principal=User:shop, host=*, operation=WRITE, permissionType=DENY"] }
  - produce: { on: target, topic: views, as: moved, login: *shop, records: { seed: 2, count: 100, bytes_max: 500, now: true } }
  - towpath: { run: "rollback views --producers" }
  - tool: { on: legacy, tool: acls, arguments: "--list --topic views", lacks: ["DENY"] }
  - produce: { on: legacy, topic: views, as: after, login: *shop, records: { seed: 3, count: 100, bytes_max: 500, now: true } }
  - produce: { on: target, topic: views, as: forwarded, login: *shop, records: { seed: 4, count: 100, bytes_max: 500, now: true } }
  - expect_topic: { on: legacy, topic: views, holds: [before, moved, after, forwarded] }
  - produce: { on: legacy, topic: views, as: till, transactions: { size: 10, ends: [commit] }, records: { seed: 5, count: 10, bytes_max: 500, now: true } }
  - towpath: { run: "cutover views --producers --accept-direct", exit: 3, says: ["transactions-of-till"] }
