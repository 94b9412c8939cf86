claim: When the linker is down for longer than the fence's session, the source opens at offsets that are at most one sync interval old, and the linker reports the lapse when it is back.
tier: full
timeout_s: 240
declared:
  - { contains: "fence expired", why: the scenario lets the fence's session time out }
nodes:
  # The fence takes the longest session that the source allows.
  legacy: { kafka: { version: "3.9.1", properties: { group.max.session.timeout.ms: "7000" } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: before, records: { count: 200, seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker, properties: { session.timeout.ms: 6000 } }
  - await_consumer: { name: source, received: 200 }
  - stop_consumer: { name: source }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - produce: { on: legacy, topic: views, as: between, records: { count: 300, seed: 2, bytes_max: 2000 } }
  - await_consumer: { name: target, received: 300 }
  - stop_consumer: { name: target }
  - expect_offsets: { on: legacy, group: ranker, topic: views, same_as: target }
  - kill: service
  # The fence's session times out, and a consumer that stayed on the source gets the group.
  - consume: { on: legacy, topics: [views], as: straggler, group: ranker, go_on: true, properties: { session.timeout.ms: 6000 } }
  - produce: { on: legacy, topic: views, as: after, records: { count: 40, seed: 3, bytes_max: 2000 } }
  - await_consumer: { name: straggler, received: 40 }
  - start: service
  - towpath: { run: "status views", within_s: 60, says: ["the source was not fenced", "at most 40 records redelivered"] }
  - stop_consumer: { name: straggler }
  # This alarm cannot end by itself, so a migration must say how to continue.
  - towpath: { run: "migrate views --detach" }
  - towpath: { run: "status views", within_s: 30, says: ["towpath migrate views --resume"] }
  - towpath: { run: "migrate views --resume" }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ alarms: [] }] } }
  - expect_delivered: { consumers: [source, target, straggler], loads: [before, between, after], repeats: none }
