claim: Real orders with transactions, compaction and deleted prefixes arrive on a Kafka cluster once and in order; every offset translates exactly both ways, also after the service has lost its disk; a refused batch and a second writer are named.
tier: full
timeout_s: 480
nodes:
  legacy: { kafka: { version: "3.9.1", properties: { log.cleaner.backoff.ms: "500", log.initial.task.delay.ms: "500" } } }
  target: { kafka: { version: "3.9.1" } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
declared:
  - { contains: "mirror halted", why: a batch is too large for the target }
  - { contains: "direct writes on the", why: a second writer }
steps:
  - topic: { on: legacy, name: views-times, partitions: 2, configs: { message.timestamp.type: LogAppendTime } }
  - topic: { on: legacy, name: views-transactions, partitions: 2, configs: { retention.bytes: "123456789" } }
  - topic: { on: legacy, name: views-prefix, partitions: 3 }
  - topic: { on: legacy, name: views-large, partitions: 1 }
  - topic: { on: legacy, name: views-compacted, partitions: 1, configs: { cleanup.policy: compact, segment.ms: "200", min.cleanable.dirty.ratio: "0.01" } }
  - produce: { on: legacy, topic: views-compacted, as: compacted, codec: lz4, records: { values: orders, count: 400, keys: 20, now: true } }
  - produce: { on: legacy, topic: views-times, as: times, codec: gzip, records: { values: orders, count: 100, headers: 3, null_key_every: 7, tombstone_every: 9 } }
  - produce: { on: legacy, topic: views-transactions, as: transactions, transactions: { size: 20, ends: [commit, abort, commit] }, codec: zstd, records: { values: orders, count: 300 } }
  - produce: { on: legacy, topic: views-prefix, as: prefix, records: { values: orders, count: 300, partition: 0 } }
  - produce: { on: legacy, topic: views-prefix, as: expired, records: { values: orders, count: 30, partition: 1 } }
  - produce: { on: legacy, topic: views-large, as: large, records: { values: orders, count: 50 } }
  - delete_records: { on: legacy, topic: views-prefix, partition: 0, before: 120 }
  - delete_records: { on: legacy, topic: views-prefix, partition: 1, before: 30 }
  - alter_topic: { on: legacy, name: views-large, configs: { max.message.bytes: "100" } }
  # The active segment is never compacted: one record more closes it.
  - produce: { on: legacy, topic: views-compacted, as: roll, records: { values: orders, count: 1, keys: 1, now: true } }
  - await_records: { on: legacy, topic: views-compacted, at_most: 21 }
  # An empty topic is taken, one with records is not.
  - topic: { on: target, name: views-prefix, partitions: 1 }
  - produce: { on: target, topic: views-prefix, as: foreign, records: { seed: 1, count: 7, bytes_max: 500, now: true } }
  - towpath: { run: "link plan.yaml", exit: 1, says: ["an ordinary topic with records"] }
  - delete_records: { on: target, topic: views-prefix, partition: 0, before: 7 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "status views", within_s: 30, says: ["views-large-0: the target rejects the batch at offset 0", "raise max.message.bytes"] }
  - alter_topic: { on: legacy, name: views-large, configs: { max.message.bytes: "1000000" } }
  - tool: { on: target, tool: configs, arguments: "--describe --topic views-transactions", says: ["retention.bytes=123456789"] }
  - towpath: { run: "resume views" }
  - towpath: { run: "diff views --json", json: { outcome: { differences: 0, verdict: pass } } }
  - produce: { on: legacy, topic: views-transactions, as: more, transactions: { size: 20, ends: [commit, abort, commit] }, records: { values: orders, count: 200 } }
  - kill: service
  - shell: { run: "rm -r ${service.dir}/data/cache" }
  - delete_records: { on: legacy, topic: views-prefix, partition: 0, before: 250 }
  - alter_topic: { on: legacy, name: views-times, partitions: 3 }
  - produce: { on: legacy, topic: views-times, as: third, records: { values: orders, count: 60, partition: 2 } }
  - start: service
  - await_records: { on: target, topic: views-prefix, at_most: 50 }
  - towpath: { run: "offsets translate views --topic views-times --partition 2 --offset 60", within_s: 30 }
  - towpath: { run: "diff views --json", json: { outcome: { differences: 0, verdict: pass } } }
  - expect_translated: { of: service, family: views, sides: [legacy, target], topics: [views-times, views-transactions, views-prefix, views-large, views-compacted] }
  - expect_topic: { on: target, topic: views-transactions, holds: &both [transactions, more], copied: *both }
  - produce: { on: target, topic: views-large, as: second, records: { seed: 1, count: 3, bytes_max: 500, now: true } }
  - towpath: { run: "status views", within_s: 30, says: ["views-large-0: direct writes on the target, from offset 50 to 52"] }
