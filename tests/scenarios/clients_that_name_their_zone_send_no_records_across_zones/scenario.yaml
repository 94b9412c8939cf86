claim: Producers and consumers that name their zone exchange records only with its broker, and with large batches, control messages stay under 1 % of the bytes produced and consumed.
tier: full
matrix: { client: [rdkafka] }
matrix_all: { client: [rdkafka, java] }
nodes:
  target:
    broker:
      brokers: 3
      arguments: ["--rack=zone-${id}"]
      # The put budget of a bucket. With the long timeout, a busy machine does not make clients avoid a front.
      config: { storage: { wal_puts_per_second_max: 4, segment_bytes: 2000000 }, cluster: { failure_timeout_ms: 10000 } }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - consume: { on: target, topics: [views], as: reader, client: "${client}", group: ranker, commit: auto, properties: { client.rack: zone-2 } }
  - await_consumer: { name: reader, assigned: 6 }
  # Each produce request costs control messages. With a short linger, their number would depend on the speed of the machine.
  - produce: { on: target, topic: views, as: load, client: "${client}", records: { count: 12000, large_every: 100, bytes_max: 200000 }, properties: { client.id: shop-towpath_zone_zone-1, batch.size: 500000, linger.ms: 5000 } }
  - expect_delivered: { consumers: [reader], loads: [load], repeats: none, errors_max: 0 }
  - metric: { of: target/1, name: towpath_broker_zone_record_bytes_total, label: same, at_least: 15000000 }
  - metric: { of: target/2, name: towpath_broker_zone_record_bytes_total, label: same, at_least: 15000000 }
  - metric: { of: target/1, name: towpath_broker_zone_control_bytes_total, at_least: 1, at_most: 25000 }
  - metric: { of: target/2, name: towpath_broker_zone_control_bytes_total, at_least: 1, at_most: 250000 }
  # The same volume in batches of the Java client's default size.
  - produce: { on: target, topic: views, as: small, client: "${client}", records: { count: 12000, large_every: 100, bytes_max: 200000 }, properties: { client.id: shop-towpath_zone_zone-1, batch.size: 16384, linger.ms: 5000 } }
  - expect_delivered: { consumers: [reader], loads: [load, small], repeats: none, errors_max: 0 }
  - metric: { of: target/1, name: towpath_broker_zone_control_bytes_total, at_most: 150000 }
  - metric: { of: target/2, name: towpath_broker_zone_control_bytes_total, at_most: 1000000 }
  - metric: { of: target/1, name: towpath_broker_zone_record_bytes_total, label: other, at_most: 0 }
  - metric: { of: target/2, name: towpath_broker_zone_record_bytes_total, label: other, at_most: 0 }
  - metric: { of: target/3, name: towpath_broker_zone_record_bytes_total, at_most: 0 }
