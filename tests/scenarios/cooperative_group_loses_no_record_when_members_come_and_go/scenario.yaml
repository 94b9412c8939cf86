claim: A cooperative group of librdkafka and Java members loses no record and repeats no committed one while members join and leave.
tier: full
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - produce: { on: target, topic: views, as: load, background: true, rate: 200 }
  - consume: { on: target, topics: [views], group: cooperative, as: one, assignor: cooperative-sticky }
  - await_consumer: { name: one, assigned: 6 }
  - consume: { on: target, topics: [views], group: cooperative, as: two, client: java, assignor: cooperative-sticky, go_on: true }
  - await_consumer: { name: two, assigned: 3, more: 50 }
  - await_consumer: { name: one, assigned: 3, more: 50 }
  - stop_consumer: { name: one }
  - await_consumer: { name: two, assigned: 6, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [one, two], loads: [load], repeats: uncommitted }
