claim: A group makes ten moves to a cluster of three brokers and back while a target broker, the service and the source are killed in turn; the target has every record once and in order, and only uncommitted work comes twice.
tier: all
timeout_s: 900
nodes:
  legacy: { kafka: { version: "3.9.1", properties: { broker.session.timeout.ms: "4000", broker.heartbeat.interval.ms: "500" } } }
  target: { kafka: { version: "4.1.1", brokers: 3, properties: { default.replication.factor: "3", min.insync.replicas: "2", offsets.topic.replication.factor: "3", broker.session.timeout.ms: "4000", broker.heartbeat.interval.ms: "500" } } }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the scenario kills it }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  # From here on the sides have other offsets.
  - produce: { on: legacy, topic: views, as: before, transactions: { size: 20, ends: [commit, abort, commit] }, records: { seed: 2, count: 200, bytes_max: 500, now: true } }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, go_on: true, properties: { session.timeout.ms: 45000 } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java, go_on: true, properties: { session.timeout.ms: 45000 } }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, go_on: true, properties: { session.timeout.ms: 45000 } }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java, go_on: true, properties: { session.timeout.ms: 45000 } }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - tool: { on: target, tool: topics, arguments: "--describe --topic views", says: ["ReplicationFactor: 3"] }
  - for_each:
      name: victim
      in: [target/2, service, legacy, target/3, service]
      steps:
        - shell: { run: "$TOWPATH cutover views --service http://${service.http} || true", as: hit }
        - kill: "${victim}"
        - start: "${victim}"
        - await_command: { name: hit, within_s: 120 }
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - towpath: { run: "cutover views" }
        - await_consumer: { name: t1, assigned: 2, more: 10 }
        - await_consumer: { name: t2, assigned: 2, more: 10 }
        - shell: { run: "$TOWPATH rollback views --service http://${service.http} || true", as: hit }
        - kill: "${victim}"
        - start: "${victim}"
        - await_command: { name: hit, within_s: 120 }
        - towpath: { run: "rollback views --dry-run", within_s: 90 }
        - towpath: { run: "rollback views" }
        - await_consumer: { name: s1, assigned: 2, more: 10 }
        - await_consumer: { name: s2, assigned: 2, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [before, load], renumbered: true, repeats: uncommitted }
  - towpath: { run: "diff views" }
  - expect_topic: { on: target, topic: views, holds: [before, load], copied: [before, load] }
