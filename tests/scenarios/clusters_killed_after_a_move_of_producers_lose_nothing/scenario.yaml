claim: Source, target and service are killed while idempotent producers write at the target, and while they move; every acknowledged record is on both sides once and at the same offset.
tier: full
timeout_s: 400
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the scenario kills both clusters }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  # A Kafka that starts again forgets producers by the times of their records, and takes a batch twice then: these are new.
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 100, records: { seed: 1, bytes_max: 500, now: true } }
  - produce: { on: target, topic: views, as: java, background: true, rate: 100, client: java, records: { seed: 2, bytes_max: 500, now: true } }
  - await_acked: { load: rdkafka, more: 50 }
  - await_acked: { load: java, more: 50 }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --producers" }
  - kill: legacy
  - start: legacy
  - await_acked: { load: rdkafka, more: 50 }
  - kill: target
  - start: target
  - await_acked: { load: rdkafka, more: 50 }
  - await_acked: { load: java, more: 50 }
  - kill: service
  - start: service
  - await_acked: { load: rdkafka, more: 50 }
  - for_each:
      name: verb
      # A broker that has started again does not know what was forwarded before.
      in: ["rollback views --producers", "cutover views --producers --accept-direct"]
      steps:
        - shell: { run: "$TOWPATH ${verb} --service http://${service.http} || true", as: moved }
        - kill: target
        - start: target
        - await_command: { name: moved }
        - towpath: { run: "${verb}", within_s: 60 }
        - await_acked: { load: rdkafka, more: 50 }
        - await_acked: { load: java, more: 50 }
  - finish: { load: rdkafka }
  - finish: { load: java }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [rdkafka, java] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 500 }
