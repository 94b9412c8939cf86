claim: A mirror equals its source in every codec, with headers, tombstones, aborted transactions, compaction gaps and a deleted prefix.
tier: full
matrix: { source: ["3.9.1"] }
matrix_all: { source: ["3.9.1", "4.1.1"] }
timeout_s: 240
nodes:
  legacy:
    kafka: { version: "${source}", properties: { log.cleaner.backoff.ms: "500", log.initial.task.delay.ms: "500" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views-none, partitions: 2 }
  - topic: { on: legacy, name: views-codecs, partitions: 3, configs: { message.timestamp.type: LogAppendTime } }
  - topic: { on: legacy, name: views-transactions, partitions: 2 }
  - topic: { on: legacy, name: views-prefix, partitions: 1 }
  - topic:
      on: legacy
      name: views-compacted
      partitions: 1
      configs: { cleanup.policy: compact, segment.ms: "200", min.cleanable.dirty.ratio: "0.01", delete.retention.ms: "100" }
  - produce: { on: legacy, topic: views-none, as: none, records: { count: 400, seed: 1, headers: 3, null_key_every: 7, tombstone_every: 9, large_every: 100 } }
  - produce: { on: legacy, topic: views-codecs, as: gzip, codec: gzip, client: java, records: { count: 200, seed: 2, headers: 1 } }
  - produce: { on: legacy, topic: views-codecs, as: snappy, codec: snappy, records: { count: 200, seed: 3 } }
  - produce: { on: legacy, topic: views-codecs, as: lz4, codec: lz4, records: { count: 200, seed: 4 } }
  - produce: { on: legacy, topic: views-codecs, as: zstd, codec: zstd, client: java, records: { count: 200, seed: 5 } }
  - produce: { on: legacy, topic: views-transactions, as: transactions, transactions: { size: 20, ends: [commit, abort, commit] }, records: { count: 300, seed: 6 } }
  - produce: { on: legacy, topic: views-prefix, as: prefix, records: { count: 300, seed: 7 } }
  - delete_records: { on: legacy, topic: views-prefix, partition: 0, before: 120 }
  - produce: { on: legacy, topic: views-compacted, as: compacted, records: { count: 400, seed: 8, keys: 20, bytes_max: 400, now: true } }
  # The active segment is never compacted: one record more closes it.
  - produce: { on: legacy, topic: views-compacted, as: roll, records: { count: 1, seed: 9, keys: 1, bytes_max: 400, now: true } }
  - await_records: { on: legacy, topic: views-compacted, at_most: 60 }
  - towpath: { run: "link plan.yaml --json", json: { outcome: { family: views } } }
  - await_ends: { on: target, reach: legacy, topics: [views-none, views-codecs, views-transactions, views-prefix, views-compacted] }
  - same_topics: { left: legacy, right: target, topics: [views-none, views-codecs, views-transactions, views-prefix, views-compacted], readers: [rdkafka, java], at_least: 20 }
  - towpath: { run: "diff views --json", json: { outcome: { differences: 0, verdict: pass } } }
  # The same while the mirror runs.
  - produce: { on: legacy, topic: views-transactions, as: more, transactions: { size: 10, ends: [abort, commit] }, records: { count: 100, seed: 16 } }
  - delete_records: { on: legacy, topic: views-prefix, partition: 0, before: 250 }
  - alter_topic: { on: legacy, name: views-none, partitions: 3 }
  - produce: { on: legacy, topic: views-none, as: third, records: { count: 60, seed: 17, partition: 2 } }
  - await_ends: { on: target, reach: legacy, topics: [views-transactions, views-none] }
  - same_topics: { left: legacy, right: target, topics: [views-none, views-transactions], at_least: 100 }
