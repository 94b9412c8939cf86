claim: Cooperative members, one of them static, keep their partitions across a broker restart and get no committed record again.
tier: full
timeout_s: 240
matrix: { how: [kill] }
matrix_all: { how: [stop, kill] }
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: carts, partitions: 6 }
  - produce: { on: target, topic: carts, as: load, background: true, rate: 200 }
  - consume: { on: target, topics: [carts], group: rankers, as: one, client: rdkafka, assignor: cooperative-sticky, go_on: true }
  - consume: { on: target, topics: [carts], group: rankers, as: two, client: java, assignor: cooperative-sticky, instance_id: two, go_on: true }
  - await_consumer: { name: one, assigned: 3, more: 50 }
  - await_consumer: { name: two, assigned: 3, more: 50 }
  - ${how}: target
  - start: target
  - await_acked: { load: load, more: 500 }
  - await_consumer: { name: one, assigned: 3, more: 50 }
  - await_consumer: { name: two, assigned: 3, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [one, two], loads: [load], repeats: uncommitted }
