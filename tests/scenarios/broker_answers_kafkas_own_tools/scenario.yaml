claim: Kafka's own command-line tools create, change, describe, measure and delete topics, configs, offsets and groups on the broker.
tier: full
matrix: { version: ["4.1.1"] }
matrix_all: { version: ["3.9.1", "4.1.1"] }
nodes:
  target: { broker: {} }
steps:
  - tool: { on: target, tool: topics, version: "${version}", arguments: "--create --topic prices --partitions 3 --replication-factor 3 --config retention.ms=99999999999" }
  - tool: { on: target, tool: topics, version: "${version}", arguments: "--describe --topic prices", says: ["PartitionCount: 3", "ReplicationFactor: 3", "retention.ms=99999999999"] }
  - tool: { on: target, tool: topics, version: "${version}", arguments: "--alter --topic prices --partitions 5" }
  - tool: { on: target, tool: topics, version: "${version}", arguments: "--create --topic prices", fails: true, says: ["already exists"] }
  - tool: { on: target, tool: configs, version: "${version}", arguments: "--alter --entity-type topics --entity-name prices --add-config max.message.bytes=2000000" }
  - tool: { on: target, tool: configs, version: "${version}", arguments: "--alter --entity-type brokers --entity-default --add-config log.retention.bytes=5000000000" }
  - tool: { on: target, tool: configs, version: "${version}", arguments: "--describe --all --entity-type topics --entity-name prices", says: ["max.message.bytes=2000000", "retention.ms=99999999999", "DYNAMIC_DEFAULT_BROKER_CONFIG:log.retention.bytes=5000000000"] }
  - produce: { on: target, topic: prices, as: some, records: { count: 500, partition: 4 } }
  - tool: { on: target, tool: get-offsets, version: "${version}", arguments: "--topic prices", says: ["prices:4:500", "prices:0:0"] }
  - tool: { on: target, tool: get-offsets, version: "${version}", arguments: "--topic prices --time -2", says: ["prices:4:0"] }
  - delete_records: { on: target, topic: prices, partition: 4, before: 120 }
  - tool: { on: target, tool: get-offsets, version: "${version}", arguments: "--topic prices --time earliest", says: ["prices:4:120"] }
  - consume: { on: target, topics: [prices], group: pricing, as: reader }
  - await_consumer: { name: reader, received: 380 }
  - expect_offsets: { on: target, group: pricing, topic: prices, offsets: [-1, -1, -1, -1, 500] }
  - tool: { on: target, tool: consumer-groups, version: "${version}", arguments: "--describe --group pricing", says: ["prices", "500"] }
  - tool: { on: target, tool: consumer-groups, version: "${version}", arguments: "--describe --group pricing --state", says: ["Stable"] }
  - stop_consumer: { name: reader }
  - tool: { on: target, tool: consumer-groups, version: "${version}", arguments: "--reset-offsets --group pricing --topic prices:4 --to-offset 200 --execute", says: ["200"] }
  - expect_offsets: { on: target, group: pricing, topic: prices, offsets: [-1, -1, -1, -1, 200] }
  - tool: { on: target, tool: consumer-groups, version: "${version}", arguments: "--delete --group pricing", says: ["successful"] }
  - tool: { on: target, tool: topics, version: "${version}", arguments: "--delete --topic prices" }
  - tool: { on: target, tool: topics, version: "${version}", arguments: "--describe --topic prices", fails: true, says: ["does not exist"] }
