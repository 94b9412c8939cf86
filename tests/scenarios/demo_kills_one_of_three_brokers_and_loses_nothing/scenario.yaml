claim: The demo migrates to three brokers and kills one under load, and its consumers count nothing lost and nothing repeated.
tier: all
timeout_s: 360
nodes: {}
steps:
  - towpath: { run: "demo --brokers 3 --json", json: { differences: 0, lost: 0, duplicated: 0, evidence: verified, errors: 0, restarts: 0, killed_broker: {} } }
