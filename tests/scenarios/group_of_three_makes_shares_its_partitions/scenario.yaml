claim: Members of three client implementations share one classic group's partitions, and take over from one that dies, without losing a record.
tier: full
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - produce: { on: target, topic: views, as: load, background: true, rate: 200 }
  - consume: { on: target, topics: [views], group: mixed, as: one, client: rdkafka }
  - await_consumer: { name: one, assigned: 6 }
  - consume: { on: target, topics: [views], group: mixed, as: two, client: kafka-python, go_on: true }
  - consume: { on: target, topics: [views], group: mixed, as: three, client: java, go_on: true }
  - await_consumer: { name: one, assigned: 2 }
  - await_consumer: { name: two, assigned: 2, more: 50 }
  - await_consumer: { name: three, assigned: 2, more: 50 }
  - stop_consumer: { name: three, kill: true }
  - await_consumer: { name: one, assigned: 3, more: 50 }
  - stop_consumer: { name: two }
  - await_consumer: { name: one, assigned: 6, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [one, two, three], loads: [load], repeats: uncommitted }
