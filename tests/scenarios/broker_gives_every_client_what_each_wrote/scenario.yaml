claim: Every client reads what any other wrote, in every codec and uncompressed, with the same keys, values, headers and timestamps, in order.
tier: full
matrix: { client: [java] }
matrix_all: { client: [rdkafka, kafka-python, java, java-3.9.1] }
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: views, partitions: 3 }
  - produce: { on: target, topic: views, as: plain, client: "${client}", codec: none, records: &mixed { count: 700, headers: 2, null_key_every: 7, tombstone_every: 11, seed: 1 } }
  - produce: { on: target, topic: views, as: gzip, client: "${client}", codec: gzip, records: *mixed }
  - produce: { on: target, topic: views, as: snappy, client: "${client}", codec: snappy, records: *mixed }
  - produce: { on: target, topic: views, as: lz4, client: "${client}", codec: lz4, records: *mixed }
  - produce: { on: target, topic: views, as: zstd, client: "${client}", codec: zstd, records: *mixed }
  - produce: { on: target, topic: views, as: unsafe, client: "${client}", idempotent: false, acks: "1", records: *mixed }
  - expect_topic: { on: target, topic: views, holds: [plain, gzip, snappy, lz4, zstd, unsafe], readers: [rdkafka, kafka-python, java, java-3.9.1] }
