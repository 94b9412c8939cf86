claim: The audit accounts for every object that the linking service writes to the broker's store when it links and compares a family.
tier: ci
timeout_s: 120
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: before, records: { count: 10, seed: 1, bytes_max: 100 } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - shell: { run: "$TOWPATH broker audit --store file://${target.dir}/data/store --json > audit.json || { cat audit.json; false; }" }
  - shell: { run: "grep 'secrets of the evidence' audit.json" }
