claim: The topics that another service's link creates on a Kafka target block no cutover, but one that a client created does, also after its adoption.
tier: all
timeout_s: 240
nodes:
  legacy: { cluster: towpath }
  target: { kafka: { version: "4.1.1" } }
  east: { serve: { target: target, config: { name: east, limits: { topic_check_ms: 300 } } } }
  west: { serve: { target: target, config: { name: west, store: "file://${dir}/west-store" } } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: carts, partitions: 2 }
  - topic: { on: legacy, name: unused, partitions: 1 }
  - topic: { on: legacy, name: prices, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, records: { count: 20, seed: 1, bytes_max: 200, now: true } }
  - produce: { on: legacy, topic: carts, as: other, records: { count: 20, seed: 2, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 20 }
  - shell: { run: "echo '{ family: carts, source: legacy, target: target, topics: [carts, unused] }' > carts.yaml" }
  - shell: { run: "echo '{ family: prices, source: legacy, target: target, topics: [prices] }' > prices.yaml" }
  - towpath: { run: "link plan.yaml --service http://${east.http}" }
  - towpath: { run: "link carts.yaml --service http://${west.http}" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "status views --json --service http://${east.http}", within_s: 60, json: { groups: [{ held_members: 1 }], alarms: [] } }
  - towpath: { run: "cutover views --dry-run --service http://${east.http}", within_s: 30 }
  - topic: { on: target, name: prices, partitions: 1 }
  - towpath: { run: "cutover views --dry-run --json --service http://${east.http}", within_s: 30, exit: 3, says: ["no link mirrors prices"] }
  - towpath: { run: "link prices.yaml --service http://${west.http}" }
  - towpath: { run: "cutover views --dry-run --json --service http://${east.http}", within_s: 30, exit: 3, says: ["this service cannot check prices"] }
