claim: Under a default quota for each client ID, four forwarded producers keep their rates, only a fifth one is throttled, and the scan warns of the write-back.
tier: full
timeout_s: 300
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - tool: { on: legacy, tool: configs, version: "3.9.1", arguments: "--alter --entity-type clients --entity-default --add-config producer_byte_rate=60000" }
  - towpath: { run: "link plan.yaml" }
  # Each producer uses about half of the quota.
  - produce: { on: target, topic: views, as: one, background: true, rate: 100, records: { seed: 1, bytes_max: 300, now: true }, properties: { client.id: one } }
  - produce: { on: target, topic: views, as: two, background: true, rate: 100, records: { seed: 2, bytes_max: 300, now: true }, properties: { client.id: two } }
  - produce: { on: target, topic: views, as: three, background: true, rate: 100, records: { seed: 3, bytes_max: 300, now: true }, properties: { client.id: three } }
  - produce: { on: target, topic: views, as: four, background: true, rate: 100, records: { seed: 4, bytes_max: 300, now: true }, properties: { client.id: four } }
  - towpath: { run: "discover --bootstrap ${legacy.bootstrap}", says: ["producer_byte_rate", "write-back"] }
  # Together they now exceed what one client ID may send in Kafka's quota window.
  - await_acked: { load: four, more: 1000 }
  - produce: { on: target, topic: views, as: bulk, records: { seed: 5, count: 3500, bytes_max: 300, now: true }, properties: { client.id: bulk } }
  - towpath: { run: "status views", within_s: 30, says: ['legacy throttles the forwarded producer "bulk"'] }
  - towpath: { run: "status views --json", json: { throttled: [{ client_id: bulk }], producer_redeploy: { direct_topics: [] } } }
  - finish: { load: one }
  - finish: { load: two }
  - finish: { load: three }
  - finish: { load: four }
  - expect_topic: { on: legacy, topic: views, holds: [one, two, three, four, bulk] }
