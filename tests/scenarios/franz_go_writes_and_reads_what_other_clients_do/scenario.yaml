claim: Other clients read what franz-go writes, in every codec and uncompressed, and franz-go reads what they write.
tier: full
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: views, partitions: 3 }
  - produce: { on: target, topic: views, as: plain, client: franz-go, codec: none, records: &mixed { count: 500, headers: 2, null_key_every: 7, tombstone_every: 11, large_every: 100, seed: 1 } }
  - produce: { on: target, topic: views, as: gzip, client: franz-go, codec: gzip, records: *mixed }
  - produce: { on: target, topic: views, as: snappy, client: franz-go, codec: snappy, records: *mixed }
  - produce: { on: target, topic: views, as: lz4, client: franz-go, codec: lz4, records: *mixed }
  - produce: { on: target, topic: views, as: zstd, client: franz-go, codec: zstd, records: *mixed }
  - produce: { on: target, topic: views, as: unsafe, client: franz-go, idempotent: false, acks: "1", records: *mixed }
  - produce: { on: target, topic: views, as: others, client: rdkafka, codec: zstd, records: *mixed }
  - expect_topic: { on: target, topic: views, holds: [plain, gzip, snappy, lz4, zstd, unsafe, others], readers: [franz-go, rdkafka, java] }
