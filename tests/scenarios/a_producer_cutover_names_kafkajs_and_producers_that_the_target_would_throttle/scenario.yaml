claim: The scan and the producer gates name a KafkaJS producer, and a Java producer that the put budget would throttle blocks the cutover with figures.
tier: full
nodes:
  legacy: { broker: { config: { producer_ids_from_zero: true } } }
  target: { broker: { brokers: 2, config: { storage: { wal_puts_per_second_max: 1 }, sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: views-of-others, partitions: 1 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: legacy, topic: views-of-others, as: others, idempotent: false, records: { count: 10, now: true } }
  - produce: { on: target, topic: views, as: native, idempotent: false, records: { count: 10, now: true } }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 30, says: ["capacity", "warning: acknowledgements take about"] }
  - produce: { on: target, topic: views, as: node, client: kafkajs, idempotent: false, records: { count: 10, bytes_max: 200, now: true } }
  - towpath:
      run: "discover --bootstrap ${legacy.bootstrap} --sample 1ms --json"
      json: { proposal: { families: { $contains: { findings: { $contains: { kind: kafkajs, subjects: [views] } } } } } }
  - towpath: { run: "cutover views --producers", exit: 3, says: ["these producers use it", "--accept kafkajs"] }
  - produce: { on: target, topic: views, as: java, client: java, rate: 2000, records: { count: 8000, bytes_max: 2000, now: true }, properties: { client.id: connector-producer-shop, batch.size: 16384 } }
  - towpath: { run: "cutover views --producers --accept kafkajs", exit: 3, says: ["shop at 127.0.0.1 writes", "16.4 KB/s"] }
  # The mirror has fetched these records in many small pieces, and must catch up with one put a second.
  - towpath: { run: "cutover views --producers --accept kafkajs --accept capacity", within_s: 30 }
