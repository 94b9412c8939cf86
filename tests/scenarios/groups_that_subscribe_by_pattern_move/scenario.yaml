claim: Every client lists all topics on both sides, and its live group that subscribes by pattern moves without losing a record.
tier: full
timeout_s: 180
nodes:
  legacy: { kafka: { version: "4.1.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views.web, partitions: 2 }
  - topic: { on: legacy, name: views.app, partitions: 1 }
  # Topics outside of the family: lists show them, the pattern does not match them.
  - topic: { on: legacy, name: prices }
  - topic: { on: target, name: stock }
  - produce: { on: legacy, topic: views.web, as: web, background: true, rate: 40, records: { seed: 1, bytes_max: 2000 } }
  - produce: { on: legacy, topic: views.app, as: app, background: true, rate: 40, records: { seed: 2, bytes_max: 2000 } }
  - consume: { on: legacy, pattern: "^views[.].+$", as: s1, group: rdkafka, client: rdkafka, go_on: true }
  - consume: { on: legacy, pattern: "^views[.].+$", as: s2, group: java, client: java, go_on: true }
  - consume: { on: legacy, pattern: "^views[.].+$", as: s3, group: franz-go, client: franz-go, go_on: true }
  - consume: { on: legacy, pattern: "^views[.].+$", as: s4, group: kafka-python, client: kafka-python, go_on: true }
  - towpath: { run: "link plan.yaml" }
  - await_consumer: { name: s1, assigned: 3, received: 20 }
  - await_consumer: { name: s2, assigned: 3, received: 20 }
  - await_consumer: { name: s3, assigned: 3, received: 20 }
  - await_consumer: { name: s4, assigned: 3, received: 20 }
  - towpath: { run: "diff views" }
  - list_topics: { on: legacy, clients: [rdkafka, java, franz-go, kafka-python], topics: [prices, views.app, views.web] }
  - list_topics: { on: target, clients: [rdkafka, java, franz-go, kafka-python], topics: [stock, views.app, views.web] }
  - consume: { on: target, pattern: "^views[.].+$", as: t1, group: rdkafka, client: rdkafka }
  - consume: { on: target, pattern: "^views[.].+$", as: t2, group: java, client: java }
  - consume: { on: target, pattern: "^views[.].+$", as: t3, group: franz-go, client: franz-go }
  - consume: { on: target, pattern: "^views[.].+$", as: t4, group: kafka-python, client: kafka-python }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }, { held_members: 1 }, { held_members: 1 }, { held_members: 1 }] } }
  - towpath: { run: "cutover views --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 3, more: 20 }
  - await_consumer: { name: t2, assigned: 3, more: 20 }
  - await_consumer: { name: t3, assigned: 3, more: 20 }
  - await_consumer: { name: t4, assigned: 3, more: 20 }
  - list_topics: { on: target, clients: [rdkafka, java, franz-go, kafka-python], topics: [stock, views.app, views.web] }
  - finish: { load: web }
  - finish: { load: app }
  - expect_delivered: { consumers: [s1, t1], loads: [web, app], repeats: uncommitted, evicted: [s1] }
  - expect_delivered: { consumers: [s2, t2], loads: [web, app], repeats: uncommitted, evicted: [s2] }
  - expect_delivered: { consumers: [s3, t3], loads: [web, app], repeats: uncommitted, evicted: [s3] }
  - expect_delivered: { consumers: [s4, t4], loads: [web, app], repeats: uncommitted, evicted: [s4] }
