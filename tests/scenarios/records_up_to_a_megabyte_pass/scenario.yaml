claim: Records from a hundred bytes to a megabyte pass, however each client batches them.
tier: full
matrix: { client: [java] }
matrix_all: { client: [rdkafka, kafka-python, java] }
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: features, partitions: 2, configs: { max.message.bytes: "4000000" } }
  - produce: { on: target, topic: features, as: sized, client: "${client}", records: { count: 1500, large_every: 50 } }
  - expect_topic: { on: target, topic: features, holds: [sized], readers: [rdkafka, kafka-python, java] }
