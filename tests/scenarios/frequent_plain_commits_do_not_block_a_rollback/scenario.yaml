claim: Before Kafka 4.0, a plain offset commit is unstable until it is replicated. The gate `open-transactions` does not take frequent commits for a transaction.
tier: full
timeout_s: 300
needs: [python3]
nodes:
  legacy: { broker: {} }
  # The follower waits before each fetch returns, as if it were far away.
  target: { kafka: { version: "3.9.1", brokers: 2, properties: { offsets.topic.replication.factor: "2", replica.fetch.min.bytes: "1000000", replica.fetch.wait.max.ms: "50" } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 16 }
  - produce: { on: legacy, topic: views, as: load, records: { seed: 1, count: 400, bytes_max: 100, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - await_consumer: { name: s1, received: 400 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --accept members-ready --dry-run", within_s: 60 }
  - towpath: { run: "cutover views --accept members-ready" }
  - towpath: { run: "rollback views --dry-run", within_s: 60 }
  - shell: { run: "python3 committing.py ${target.bootstrap} $TOWPATH rollback views --dry-run --service http://${service.http}" }
