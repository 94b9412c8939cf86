claim: Direct writes in format v0 still block the producer cutover after the topic's format was raised.
tier: all
nodes:
  legacy: { kafka: { version: "1.1.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, configs: { message.format.version: "0.9.0" } }
  - produce: { on: legacy, topic: views, as: direct, idempotent: false, records: { count: 10, bytes_max: 200, headerless: true } }
  - alter_topic: { on: legacy, name: views, configs: { message.format.version: "0.11.0" } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers --accept-direct --dry-run", within_s: 60 }
  - towpath: { run: "cutover views --producers", exit: 3, says: ["direct-writers fail", "may still write directly"] }
