claim: If a Kafka target cannot hold a KIP-848 group, preflight and the rollback name the config, and the group still moves there and back exactly.
tier: all
matrix: { "config value": [assignors uniform, max.size 5, migration.policy disabled] }
nodes:
  legacy: { broker: {} }
  target: { kafka: { version: "4.1.1", properties: { "group.consumer.${config}": "${value}" } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, protocol: consumer }
  - await_consumer: { name: s1, assigned: 4, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --dry-run --accept members-ready --json", within_s: 90, says: ["group.consumer.${config}"] }
  - towpath: { run: "cutover views --accept members-ready" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, protocol: consumer }
  - await_consumer: { name: t1, assigned: 4, more: 5 }
  - shell: { run: "$TOWPATH rollback views --service http://${service.http}", as: move, says: ["group.consumer.${config}"] }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ record: { state: fencing } }] } }
  - await_consumer: { name: t1, more: 50 }
  - stop_consumer: { name: t1 }
  - await_command: { name: move }
  - await_consumer: { name: s1, assigned: 4, more: 5 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, t1], loads: [load], renumbered: true, repeats: none, errors_max: 0 }
