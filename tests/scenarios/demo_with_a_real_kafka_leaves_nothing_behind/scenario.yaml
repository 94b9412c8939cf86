claim: The demo runs with a real Apache Kafka as its source, loses and repeats nothing, and leaves nothing on it.
tier: all
timeout_s: 360
nodes:
  legacy: { kafka: { version: "4.1.1" } }
steps:
  - towpath: { run: "demo --legacy ${legacy.bootstrap} --yes --json", json: { differences: 0, lost: 0, duplicated: 0, errors: 0, restarts: 0, evidence: verified } }
  - tool: { tool: topics, on: legacy, arguments: "--describe --topic towpath-demo-product-views", fails: true, says: ["does not exist"] }
