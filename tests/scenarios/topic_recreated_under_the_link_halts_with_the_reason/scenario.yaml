claim: The mirror of a topic that is deleted and re-created halts with the reason and keeps its records; other topics are still mirrored.
tier: full
matrix: { source: ["4.1.1"] }
matrix_all: { source: ["3.9.1", "4.1.1"] }
timeout_s: 180
declared:
  - { contains: "mirror halted", why: the scenario deletes a mirrored topic }
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, records: { count: 100, seed: 1 } }
  - towpath: { run: "link plan.yaml" }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - delete_topic: { on: legacy, topic: views }
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: other, records: { count: 50, seed: 2 } }
  - towpath: { run: "status views", within_s: 30, says: ["halted", "re-created"] }
  - metric: { of: service, name: towpath_linker_halted_partitions, at_least: 1 }
  - produce: { on: legacy, topic: carts, as: carts, records: { count: 50, seed: 3 } }
  - await_ends: { on: target, reach: legacy, topics: [carts] }
  - expect_topic: { on: target, topic: views, holds: [load] }
