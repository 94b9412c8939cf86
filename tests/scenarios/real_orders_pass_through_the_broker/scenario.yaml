claim: A year of a shop's real orders, in time order with its customers as keys, is read as it was written.
tier: fast
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: orders, partitions: 8 }
  - produce: { on: target, topic: orders, as: orders, codec: zstd, records: { values: orders, count: 12000 } }
  - expect_topic: { on: target, topic: orders, holds: [orders] }
