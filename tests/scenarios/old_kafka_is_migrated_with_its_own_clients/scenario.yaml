claim: A family leaves an old Apache Kafka, from discovery to the evidence; its applications keep that release's Java client, see no error, and lose or repeat no record.
tier: full
matrix: { "source protocol": ["0.11.0.3 0.11.0"] }
matrix_all: { "source protocol": ["0.11.0.3 0.11.0", "1.1.1 1.1", "2.0.1 2.0", "2.3.1 2.3", "2.6.3 2.6", "2.6.3 1.0"] }
timeout_s: 400
nodes:
  legacy: { kafka: { version: "${source}", properties: { inter.broker.protocol.version: "${protocol}", log.message.format.version: "${protocol}" } } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2, configs: { max.message.bytes: "2000000", min.cleanable.dirty.ratio: "0.3" } }
  - topic: { on: legacy, name: carts, configs: { cleanup.policy: compact } }
  - topic: { on: legacy, name: orders }
  - produce: { on: legacy, topic: carts, as: carts, codec: gzip, records: { seed: 1, count: 100, bytes_max: 200 } }
  - consume: { on: legacy, topics: [views, carts, orders], as: old, group: ranker, client: "java-${source}" }
  - await_consumer: { name: old, received: 100 }
  - towpath:
      run: "discover --bootstrap ${legacy.bootstrap} --sample 1ms --json"
      json:
        inventory: { limits: { $contains: { cause: lacks DescribeProducers } } }
        proposal: { families: [{ topics: [carts, orders, views], groups: [ranker], findings: { $contains: { kind: zookeeper_groups } } }] }
  - topic: { on: legacy, name: logs }
  - towpath: { run: "doctor --config ${service.dir}/service.yaml --plan plan.yaml", says: ["legacy lacks topic IDs", "legacy uses ZooKeeper"] }
  - towpath: { run: "link plan.yaml", says: ["legacy lacks topic IDs", "legacy uses ZooKeeper"] }
  - produce: { on: target, topic: views, as: views, client: "java-${source}", codec: lz4, background: true, rate: 50, records: { seed: 2, bytes_max: 200, now: true } }
  # Brokers before 2.1 lack this codec.
  - produce: { on: target, topic: logs, as: zstd, codec: zstd, background: true, rate: 20, records: { seed: 3, bytes_max: 2000, now: true } }
  - produce: { on: target, topic: orders, as: orders, client: "java-${source}", background: true, rate: 30, transactions: { size: 5, ends: [abort, commit, commit] }, records: { seed: 4, bytes_max: 200, now: true } }
  - consume: { on: target, topics: [views, carts, orders], as: new, group: ranker, client: "java-${source}" }
  - towpath: { run: "diff views" }
  - for_each:
      name: verb
      in: [cutover, rollback, cutover]
      steps:
        - towpath: { run: "${verb} views --dry-run", within_s: 90 }
        - towpath: { run: "${verb} views" }
        - towpath: { run: "${verb} views --producers" }
        - await_acked: { load: views, more: 50 }
        - await_acked: { load: orders, more: 30 }
        - towpath: { run: "diff views" }
  - await_consumer: { name: new, assigned: 4, more: 20 }
  - finish: { load: views }
  - finish: { load: zstd }
  - finish: { load: orders }
  - expect_delivered: { consumers: [old, new], loads: [carts, views, orders], repeats: none, errors_max: 0, renumbered: true }
  - await_ends: { on: legacy, reach: target, topics: [views, orders, logs] }
  - expect_topic: { on: legacy, topic: views, holds: [views] }
  - expect_topic: { on: legacy, topic: logs, holds: [zstd] }
  - expect_topic: { on: legacy, topic: orders, holds: [orders], copied: [orders] }
  - stop_consumer: { name: old }
  - towpath: { run: "complete views --accept-no-stop --reason done", says: ["the migration has ended"] }
  - towpath: { run: "evidence export views --output bundle.jsonl" }
  - towpath: { run: "evidence verify bundle.jsonl --trust ${service.dir}/data/signing-key.pub.pem --json", json: { verdict: verified } }
