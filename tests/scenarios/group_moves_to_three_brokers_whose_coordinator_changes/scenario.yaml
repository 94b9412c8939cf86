claim: A group moves to a cluster of three brokers and back, after each transfer and takeover of its coordinator, while transactions are written back; no record is lost or redelivered.
tier: all
matrix: { source: [towpath] }
timeout_s: 280
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { brokers: 3, config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "declared a broker down", why: brokers are killed }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 100, transactions: { size: 10, ends: [commit] }, records: { seed: 1, bytes_max: 200, now: true } }
  - await_consumer: { name: old, assigned: 3, received: 50 }
  - consume: { on: target, topics: [views], as: new, group: ranker, go_on: true }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  - for_each:
      name: broker
      in: ["1", "3", "2"]
      steps:
        - kill: target/${broker}
        - await_consumer: { name: old, assigned: 3, more: 100 }
        - towpath: { run: "diff views" }
        # If the killed broker was the coordinator, the held member must first find the new one.
        - towpath: { run: "cutover views --group ranker --dry-run", within_s: 60 }
        - towpath: { run: "cutover views --group ranker" }
        - start: target/${broker}
        - await_consumer: { name: new, assigned: 3, more: 50 }
        - move_leaders: { on: target, topic: __consumer_offsets }
        - towpath: { run: "rollback views --group ranker" }
        - await_consumer: { name: old, assigned: 3, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load], repeats: none }
