claim: The source's initial rebalance delay does not count against the default pause_max of an empty group, but does against one in the plan.
tier: full
nodes:
  # The longest delay that the gate `pause` allows.
  legacy: { broker: { config: { groups: { initial_rebalance_delay_ms: 4999 } } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: views, idempotent: false, records: { count: 5, seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - consume: { on: legacy, topics: [views], as: s2, group: pinned }
  - await_consumer: { name: s1, received: 5 }
  - await_consumer: { name: s2, received: 5 }
  - stop_consumer: { name: s1 }
  - stop_consumer: { name: s2 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --group ranker", says: ["may exceed pause_max by 4.999 s"] }
  - expect_offsets: { on: target, group: ranker, topic: views, offsets: [5] }
  - towpath: { run: "cutover views --group pinned", exit: 1, says: ["pause_max"] }
