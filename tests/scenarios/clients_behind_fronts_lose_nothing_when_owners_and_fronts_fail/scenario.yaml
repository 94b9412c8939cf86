claim: Records that pass through fronts are delivered once and in order, while owners and fronts drain and are killed.
tier: full
matrix: { client: [rdkafka] }
matrix_all: { client: [rdkafka, java] }
nodes:
  target: { broker: { brokers: 3, arguments: ["--rack=zone-${id}"], config: { storage: { segment_bytes: 200000, wal_puts_per_second_max: 20 } } } }
declared:
  - { contains: declared a broker down, why: brokers are killed }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - consume: { on: target, topics: [views], as: by-rack, client: "${client}", assign: true, commit: none, go_on: true, properties: { client.rack: zone-2 } }
  - consume: { on: target, topics: [views], as: by-id, client: "${client}", assign: true, commit: none, go_on: true, properties: { client.id: towpath_zone_zone-1 } }
  - produce: { on: target, topic: views, as: plain, client: "${client}", background: true, rate: 200, properties: { client.id: towpath_zone_zone-1 } }
  - produce: { on: target, topic: views, as: transactional, client: "${client}", background: true, rate: 100, transactions: { size: 20, ends: [commit, abort] }, properties: { client.id: towpath_zone_zone-2 } }
  - await_acked: { load: transactional, more: 60 }
  - stop: target/3
  - start: target/3
  - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
  - await_acked: { load: transactional, more: 60 }
  - kill: target/1
  - await_leaders: { on: target, topic: views, brokers: [2, 3] }
  - start: target/1
  - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
  - await_acked: { load: transactional, more: 60 }
  - kill: target/2
  - await_acked: { load: transactional, more: 60 }
  - finish: { load: plain }
  - finish: { load: transactional }
  - expect_delivered: { consumers: [by-rack], loads: [plain, transactional], repeats: none }
  - expect_delivered: { consumers: [by-id], loads: [plain, transactional], repeats: none }
  - expect_topic: { on: target, topic: views, holds: [plain, transactional] }
