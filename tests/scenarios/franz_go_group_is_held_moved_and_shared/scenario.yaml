claim: A live group of franz-go members is evicted and moved to franz-go and Java members that were held at the target, survives a broker restart, and loses nothing.
tier: full
matrix: { assignor: [cooperative-sticky] }
matrix_all: { assignor: [range, cooperative-sticky] }
timeout_s: 180
declared:
  - { contains: "target has been unreachable since", why: "the scenario kills the broker, and a busy machine starts it slowly" }
nodes:
  legacy: { kafka: { version: "4.1.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, client: franz-go, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, client: franz-go, assignor: "${assignor}", go_on: true }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: franz-go, assignor: "${assignor}", go_on: true }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, client: franz-go, assignor: "${assignor}", go_on: true }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java, assignor: "${assignor}", go_on: true }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - expect_quiet: { consumer: t1, for_ms: 1000 }
  - towpath: { run: "cutover views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 2, more: 50 }
  - await_consumer: { name: t2, assigned: 2, more: 50 }
  - kill: target
  - start: target
  - await_consumer: { name: t1, more: 50 }
  - await_consumer: { name: t2, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: uncommitted, evicted: [s1, s2] }
