claim: The controller of a ZooKeeper cluster is killed in the middle of each kind of move, so leaders change too; no send fails, and no record is lost or stored twice.
tier: all   # minutes
matrix: { source: ["0.11.0.3", "2.3.1"] }
timeout_s: 900
nodes:
  legacy:
    kafka:
      version: "${source}"
      brokers: 3
      properties: { offsets.topic.replication.factor: "3", min.insync.replicas: "2", leader.imbalance.check.interval.seconds: "5" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: a broker or the service stands still }
steps:
  - topic: { on: legacy, name: views, partitions: 3, replicas: 3 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 30, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker, client: "java-${source}", go_on: true, properties: { session.timeout.ms: 120000 } }
  - await_consumer: { name: old, received: 20 }
  - consume: { on: target, topics: [views], as: new, group: ranker, client: "java-${source}", go_on: true }
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:cutover:after:journal:draining" } }
  - for_each:
      name: move
      in: ["cutover views"]
      steps: &interrupted
        - start: service
        - towpath: { run: "${move} --dry-run", within_s: 120 }
        - shell: { run: "$TOWPATH ${move} --service http://${service.http} || true", as: hit }
        - await_stopped: service
        - kill: legacy/controller
        - resume: service
        - await_command: { name: hit, within_s: 120 }
        - start: legacy
        - await_leaders: { on: legacy, topic: views, brokers: [1, 2, 3], within_s: 120 }
        - towpath: { run: "${move} --dry-run", within_s: 120 }
        - towpath: { run: "${move}" }
        - await_acked: { load: load, more: 100 }
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:producers:cutover:switched" } }
  - for_each: { name: move, in: ["cutover views --producers --accept-direct --accept durability"], steps: *interrupted }
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:producers:rollback:switched" } }
  - for_each: { name: move, in: ["rollback views --producers"], steps: *interrupted }
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:rollback:after:journal:recorded" } }
  - for_each: { name: move, in: ["rollback views"], steps: *interrupted }
  - await_consumer: { name: old, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load], repeats: uncommitted }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [load] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 400 }
  - towpath: { run: "diff views" }
