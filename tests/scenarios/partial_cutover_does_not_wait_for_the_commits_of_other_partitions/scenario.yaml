claim: Before Kafka 4.0, a plain offset commit is unstable until it is replicated. A partial cutover reads its final offsets although the members on the source always have such a commit in flight.
tier: full
timeout_s: 300
nodes:
  # The follower waits before each fetch returns, as if it were far away.
  legacy: { kafka: { version: "3.9.1", brokers: 2, properties: { offsets.topic.replication.factor: "2", replica.fetch.min.bytes: "1000000", replica.fetch.wait.max.ms: "1000" } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:cutover:after:journal:final_offsets" } }
  - start: service
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 100, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, client: java, go_on: true }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java, go_on: true }
  - await_consumer: { name: s1, assigned: 2, received: 5 }
  - await_consumer: { name: s2, assigned: 2, received: 5 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, go_on: true }
  - towpath: { run: "cutover views --group ranker --partitions 2 --dry-run", within_s: 60 }
  - towpath: { run: "cutover views --group ranker --partitions 2", as: move }
  - await_stopped: service
  - await_consumer: { name: s1, assigned: 1, more: 5 }
  - await_consumer: { name: s2, assigned: 1, more: 5 }
  - resume: service
  - await_command: { name: move, within_s: 60 }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1], loads: [load], repeats: uncommitted }
