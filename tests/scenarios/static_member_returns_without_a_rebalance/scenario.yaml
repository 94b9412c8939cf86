claim: A static member that returns within its session gets its partitions back, and the other member sees no rebalance.
tier: full
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: views, partitions: 4 }
  - produce: { on: target, topic: views, as: load, background: true, rate: 200 }
  - consume: { on: target, topics: [views], group: static, as: stays, instance_id: a }
  - consume: { on: target, topics: [views], group: static, as: goes, instance_id: b, client: java, properties: { session.timeout.ms: 120000 } }
  - await_consumer: { name: stays, assigned: 2, more: 20 }
  - await_consumer: { name: goes, assigned: 2, more: 20 }
  - stop_consumer: { name: goes }
  - consume: { on: target, topics: [views], group: static, as: returns, instance_id: b, client: java, properties: { session.timeout.ms: 120000 } }
  - await_consumer: { name: returns, assigned: 2, more: 20 }
  - await_consumer: { name: stays, assigned: 2, assignments_max: 2 }
  - finish: { load: load }
  - expect_delivered: { consumers: [stays, goes, returns], loads: [load], repeats: uncommitted }
