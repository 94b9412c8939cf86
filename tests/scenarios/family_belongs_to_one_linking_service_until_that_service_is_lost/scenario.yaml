claim: A service with a store of its own cannot link a family that another service or its standby runs. It can replace a lost service, which then leaves the family alone.
tier: full
matrix: { brokers: ["null"] }
matrix_all: { brokers: ["null", "3"] }
timeout_s: 180
nodes:
  legacy: { cluster: towpath }
  target:
    broker:
      brokers: ${brokers}
  east: { serve: { target: target, config: { name: east, limits: { topic_check_ms: 300 } } } }
  spare: { serve: { target: target, standby: true, config: { name: spare, limits: { topic_check_ms: 300 } } } }
  west: { serve: { target: target, config: { name: west, store: "file://${dir}/west-store", limits: { topic_check_ms: 300 } } } }
declared:
  - contains: "family views was taken over by linking service west"
    why: the service that was lost returns
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - produce: { on: legacy, topic: views, as: before, records: { count: 50, seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 50 }
  - shell: { run: "echo '{ family: carts, source: legacy, target: target, topics: [carts] }' > carts.yaml" }
  - towpath: { run: "link plan.yaml --service http://${east.http}" }
  - towpath: { run: "link carts.yaml --service http://${west.http}" }
  - towpath: { run: "link plan.yaml --json --service http://${west.http}", exit: 1, says: ["family views is owned by linking service east ("] }
  - towpath: { run: "link plan.yaml --service http://${east.http}", says: ["already linked"] }

  # A cancelled family is free immediately.
  - towpath: { run: "cancel carts --service http://${west.http}" }
  - towpath: { run: "link carts.yaml --service http://${east.http}" }

  - stop: east
  - page: { of: spare, path: /readyz, within_s: 20 }
  - towpath: { run: "link plan.yaml --json --service http://${west.http}", exit: 1, says: ["owned by linking service spare ("] }

  # Only the target's saved state can name an owner that is paused.
  - pause: spare
  - stop: target
  - start: target
  - towpath: { run: "link plan.yaml --json --service http://${west.http}", within_s: 40, says: ["takes family views over from linking service spare ("] }
  - resume: spare
  - towpath: { run: "status --json --service http://${spare.http}", within_s: 30, json: { starting: { views: { $contains: "taken over by linking service west (" } } } }
  - kill: spare
  - start: east
  - page: { of: east, path: /readyz, within_s: 20 }
  - towpath: { run: "status --json --service http://${east.http}", within_s: 30, json: { starting: { views: { $contains: "taken over by linking service west (" } } } }
  - towpath: { run: "link plan.yaml --json --service http://${east.http}", exit: 1, says: ["owned by linking service west ("] }

  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "cutover views --when-ready=1m --service http://${west.http}" }
  - towpath: { run: "cancel views --service http://${east.http}", says: ["the routes of its groups are kept"] }
  - produce: { on: legacy, topic: views, as: after, records: { count: 50, seed: 2, bytes_max: 200, now: true } }
  - await_consumer: { name: new, received: 50 }
  - towpath: { run: "rollback views --service http://${west.http}" }
  - expect_delivered: { consumers: [old, new], loads: [before, after], repeats: none }
