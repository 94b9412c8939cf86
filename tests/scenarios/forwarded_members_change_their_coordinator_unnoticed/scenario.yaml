claim: A static and a dynamic member consume through the broker and move both ways, with and without a member on the source; none sees an error, and no record is lost or redelivered.
tier: full
matrix: { "source protocol client timeout": [0.11.0.3 classic java session.timeout.ms] }
matrix_all:
  "source protocol client timeout":
    - 0.11.0.3 classic java session.timeout.ms
    - 2.0.1 classic kafka-python session.timeout.ms
    - 2.3.1 classic java session.timeout.ms
    - 3.9.1 classic franz-go session.timeout.ms
    - 4.1.1 classic kafka-python session.timeout.ms
    - 4.1.1 consumer java max.poll.interval.ms
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "redeployed instances stall", why: the service stops at the end while a member is forwarded }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker, protocol: "${protocol}" }
  - await_consumer: { name: old, assigned: 6, received: 40 }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: static, group: ranker, protocol: "${protocol}", instance_id: ranker-0, properties: { "${timeout}": 120000 } }
  - consume: { on: target, topics: [views], as: dynamic, group: ranker, protocol: "${protocol}", client: "${client}" }
  - await_consumer: { name: dynamic, assigned: 2, more: 10 }
  - await_consumer: { name: static, assigned: 2, more: 10 }
  - tool: { on: target, tool: consumer-groups, arguments: "--describe --group ranker --members", says: [old, static, dynamic] }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: dynamic, assigned: 3, more: 20 }
  - await_consumer: { name: static, assigned: 3, more: 20 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: old, assigned: 2, more: 20 }
  - await_consumer: { name: dynamic, assigned: 2, more: 20 }
  - await_consumer: { name: static, assigned: 2, more: 20 }
  - stop_consumer: { name: old }
  - await_consumer: { name: dynamic, assigned: 3, more: 20 }
  - await_consumer: { name: static, assigned: 3, more: 20 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: dynamic, assigned: 3, more: 20 }
  - await_consumer: { name: static, assigned: 3, more: 20 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: dynamic, assigned: 3, more: 20 }
  - await_consumer: { name: static, assigned: 3, more: 20 }
  - stop_consumer: { name: dynamic }
  - await_consumer: { name: static, assigned: 6, more: 20 }
  # The restarted static member does not wait for its previous session, even if the source has no static membership.
  - stop_consumer: { name: static }
  - consume: { on: target, topics: [views], as: restarted, group: ranker, protocol: "${protocol}", instance_id: ranker-0 }
  - await_consumer: { name: restarted, assigned: 6, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, static, dynamic, restarted], loads: [load], repeats: none, errors_max: 0 }
