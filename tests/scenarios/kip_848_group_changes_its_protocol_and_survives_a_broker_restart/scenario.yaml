claim: A classic group is upgraded to KIP-848 by a Java and a librdkafka member, keeps its assignment when the broker is killed, and is downgraded again; no record is lost.
tier: full
matrix: { "client assignor": [rdkafka cooperative-sticky] }
matrix_all: { "client assignor": [rdkafka cooperative-sticky, java cooperative-sticky, java range, kafka-python range, franz-go cooperative-sticky] }
timeout_s: 240
nodes:
  target: { broker: { config: { groups: { consumer_heartbeat_interval_ms: 500 } } } }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - produce: { on: target, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 200 } }
  - consume: { on: target, topics: [views], group: ranker, as: old, client: "${client}", assignor: "${assignor}", go_on: true }
  - await_consumer: { name: old, assigned: 6, more: 20 }
  - consume: { on: target, topics: [views], group: ranker, as: java, client: java, protocol: consumer, instance_id: j, go_on: true }
  - consume: { on: target, pattern: "^view.*", group: ranker, as: rdkafka, protocol: consumer, go_on: true }
  - await_consumer: { name: java, assigned: 2, more: 20 }
  - await_consumer: { name: rdkafka, assigned: 2, more: 20 }
  - await_consumer: { name: old, assigned: 2, more: 20 }
  - tool: { on: target, tool: consumer-groups, version: "4.1.1", arguments: "--describe --group ranker --members --verbose", says: ["UPGRADED", "true", "false", "views:"] }
  - kill: target
  - start: target
  - await_acked: { load: load, more: 200 }
  - await_consumer: { name: java, assigned: 2, more: 50 }
  - await_consumer: { name: rdkafka, assigned: 2, more: 50 }
  - metric: { of: target, name: towpath_broker_consumer_group_members, at_least: 3, at_most: 3 }
  - metric: { of: target, name: towpath_broker_consumer_group_rebalances_total, at_most: 0 }
  # A static member's partitions stay reserved. Its instance returns with the classic protocol.
  - stop_consumer: { name: java }
  - stop_consumer: { name: rdkafka }
  - await_consumer: { name: old, assigned: 3, more: 20 }
  - consume: { on: target, topics: [views], group: ranker, as: returns, assignor: "${assignor}", instance_id: j, go_on: true }
  - await_consumer: { name: returns, assigned: 3, more: 20 }
  - metric: { of: target, name: towpath_broker_consumer_groups, at_most: 0 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, java, rdkafka, returns], loads: [load], repeats: uncommitted }
