claim: kafka-reassign-partitions pins partitions to their first live replica, although that leaves the other brokers without load.
tier: full
nodes:
  target: { broker: { brokers: 3 } }
steps:
  - topic: { on: target, name: views, partitions: 3 }
  - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
  - produce: { on: target, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 500 } }
  - tool: { on: target, tool: reassign-partitions, arguments: "--execute --reassignment-json-file ${dir}/pin.json", says: ["Successfully started"] }
  - await_leaders: { on: target, topic: views, brokers: [3] }
  - tool: { on: target, tool: reassign-partitions, arguments: "--verify --reassignment-json-file ${dir}/pin.json", says: ["views-0 is completed", "views-1 is completed", "views-2 is completed"] }
  - stop: target/3
  - await_leaders: { on: target, topic: views, brokers: [2] }
  - await_acked: { load: load, more: 20 }
  - start: target/3
  - await_leaders: { on: target, topic: views, brokers: [3] }
  - await_acked: { load: load, more: 20 }
  - finish: { load: load }
  - expect_topic: { on: target, topic: views, holds: [load] }
