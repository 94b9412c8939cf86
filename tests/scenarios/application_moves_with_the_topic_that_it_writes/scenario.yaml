claim: An application that reads and writes moves with its output in one command, there and back; both sides have each result once and in order.
tier: full
matrix: { source: ["3.9.1"], target: [towpath] }
matrix_all: { target: [towpath, kafka] }
timeout_s: 240
nodes:
  legacy: { kafka: { version: "${source}" } }
  towpath: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  kafka: { kafka: { version: "3.9.1" } }
  service: { serve: { target: "${target}" } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - topic: { on: legacy, name: scores, partitions: 2 }
  - shell: { run: "sed -i 's/target: target/target: ${target}/' plan.yaml views.yaml" }
  - towpath: { run: "link views.yaml" }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: scorer, writes: scores }
  - consume: { on: "${target}", topics: [views], as: new, group: scorer, writes: scores }
  - await_consumer: { name: old, received: 100 }
  - towpath: { run: "status scores --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover scores --producers --dry-run", says: ["scorer"] }
  - towpath: { run: "cutover scores --producers --json", json: { outcome: { producers: { result: moved }, moves: [{ result: moved }] } } }
  - await_consumer: { name: new, more: 100 }
  - towpath: { run: "rollback scores --producers" }
  - await_consumer: { name: old, more: 100 }
  - towpath: { run: "cutover scores --producers" }
  - await_consumer: { name: new, more: 100 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load], repeats: none, errors_max: 0 }
  - stop_consumer: { name: new }
  - towpath: { run: "diff scores" }
  - expect_topic: { on: legacy, topic: scores, holds: [load] }
  - expect_topic: { on: "${target}", topic: scores, holds: [load] }
