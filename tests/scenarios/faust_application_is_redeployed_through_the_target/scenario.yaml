claim: A Faust application that is half redeployed moves in both directions without an error.
tier: all
timeout_s: 300
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "redeployed instances stall until a linking service runs again", why: the service stops at the end }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  # Faust can skip records if it rebalances before a partition has a committed offset, as when its second instance starts.
  - produce: { on: legacy, topic: views, as: earlier, records: { seed: 2, count: 100, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: first, group: faust-streaming-0.15.3-faust }
  - await_consumer: { name: first, received: 100 }
  - stop_consumer: { name: first }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 200, now: true } }
  - start_applications: { on: legacy, topic: views, only: [faust], instances: 1 }
  - await_applications: &on_legacy { on: legacy, more: 5, within_s: 90 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - start_applications: { on: target, topic: views, only: [faust], instances: 1 }
  - await_applications: &on_target { on: target, more: 40, within_s: 60 }
  - towpath: { run: "cutover views --dry-run --json", within_s: 30, says: ["the assignor faust has data of its own"] }
  - towpath: { run: "cutover views" }
  - await_applications: *on_target
  # The holder ends the waiting JoinGroup request once in this time.
  - expect_held: { on: legacy, for_s: 20 }
  - towpath: { run: "rollback views" }
  - await_applications: *on_legacy
  - await_applications: *on_target
  - finish: { load: load }
  # Faust does not commit when it revokes. Each of the four rebalances can redeliver its commit interval of 2.8 s.
  - expect_applications: { load: load, repeats_max: 240 }
