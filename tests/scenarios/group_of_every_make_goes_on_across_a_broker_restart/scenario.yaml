claim: A group of librdkafka, kafka-python and Java members survives a broker restart (drained or killed) and resumes at the exact records.
tier: full
timeout_s: 240
matrix: { how: [kill] }
matrix_all: { how: [stop, kill] }
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - produce: { on: target, topic: views, as: load, background: true, rate: 200 }
  - consume: { on: target, topics: [views], group: mixed, as: one, client: rdkafka, go_on: true }
  - consume: { on: target, topics: [views], group: mixed, as: two, client: kafka-python, go_on: true }
  - consume: { on: target, topics: [views], group: mixed, as: three, client: java, go_on: true }
  - await_consumer: { name: one, assigned: 2, more: 50 }
  - await_consumer: { name: two, assigned: 2, more: 50 }
  - await_consumer: { name: three, assigned: 2, more: 50 }
  - ${how}: target
  - start: target
  - await_acked: { load: load, more: 500 }
  - await_consumer: { name: one, assigned: 2, more: 50 }
  - await_consumer: { name: two, assigned: 2, more: 50 }
  - await_consumer: { name: three, assigned: 2, more: 50 }
  # A member that joins after all have left starts at their committed offsets.
  - finish: { load: load }
  - expect_delivered: { consumers: [one, two, three], loads: [load], repeats: uncommitted }
  - stop_consumer: { name: one }
  - stop_consumer: { name: two }
  - stop_consumer: { name: three }
  - ${how}: target
  - start: target
  - produce: { on: target, topic: views, as: more, records: { count: 600, seed: 2 } }
  - consume: { on: target, topics: [views], group: mixed, as: successor, client: java-3.9.1 }
  - expect_delivered: { consumers: [one, two, three, successor], loads: [load, more], repeats: uncommitted }
