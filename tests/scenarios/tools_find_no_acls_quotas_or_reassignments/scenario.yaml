claim: For ACLs, quotas, credentials, elections and reassignments Kafka's own tools get the answers of a single broker without an authorizer.
tier: full
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: prices, partitions: 2 }
  - tool: { on: target, tool: acls, arguments: "--list", fails: true, says: ["SecurityDisabledException: no authorizer"] }
  - tool: { on: target, tool: configs, arguments: "--describe --entity-type users" }
  - tool: { on: target, tool: reassign-partitions, arguments: "--list", says: ["No partition reassignments found"] }
  - tool: { on: target, tool: leader-election, arguments: "--election-type preferred --topic prices --partition 1", says: ["Valid replica already elected"] }
