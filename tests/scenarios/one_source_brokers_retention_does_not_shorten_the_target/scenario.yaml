claim: A shorter log.retention.ms on one broker of the source does not reach the target's topic, but one on all brokers does.
tier: full
timeout_s: 240
nodes:
  # No other scenario has this property, so none reuses the brokers with their changed configs.
  legacy: { kafka: { version: "3.9.1", brokers: 2, properties: { log.retention.ms: "2592000001" } } }
  target: { broker: {} }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 100 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - towpath: { run: "link plan.yaml" }
  # The link may read configs from either broker.
  - tool: { on: legacy, tool: configs, arguments: "--alter --broker 1 --add-config log.retention.ms=3600000" }
  - tool: &unchanged { on: target, tool: configs, arguments: "--describe --topic views", says: ["retention.ms=2592000001"] }
  - tool: { on: legacy, tool: configs, arguments: "--alter --broker 1 --delete-config log.retention.ms" }
  - tool: { on: legacy, tool: configs, arguments: "--alter --broker 2 --add-config log.retention.ms=3600000" }
  - tool: *unchanged
  - tool: { on: legacy, tool: configs, arguments: "--alter --broker 1 --add-config log.retention.ms=3600000" }
  - tool: { on: target, tool: configs, arguments: "--describe --topic views", says: ["retention.ms=3600000"] }
