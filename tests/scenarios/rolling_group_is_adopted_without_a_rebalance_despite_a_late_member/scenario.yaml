claim: A fully redeployed group keeps its partitions in a cutover, and a member that joins on the source at that moment receives nothing.
tier: full
matrix: { "source assignor point": ["4.1.1 cooperative-sticky before:evict"] }
matrix_all: { "source assignor point": ["towpath range after:freeze", "2.8.2 range before:evict", "3.9.1 cooperative-sticky after:freeze", "4.1.1 cooperative-sticky before:evict"] }
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "redeployed instances stall", why: the service stops at the end }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "adoption:${point}=${dir}/frozen" } }
  - start: service
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ redeploy: { through_target: 0, instances: 0 } }] } }
  - consume: { on: target, topics: [views], as: t1, group: ranker, client: java, assignor: "${assignor}", commit: auto, properties: { session.timeout.ms: 45000 } }
  - await_consumer: { name: t1, assigned: 4, received: 100 }
  - towpath: { run: "cutover views --dry-run", within_s: 30 }
  - towpath: { run: "cutover views", as: cutover, says: ["1 member of ranker moved without a rebalance"] }
  - shell: { run: "test -e frozen", within_s: 30 }
  # With three late members, one of them usually precedes the holder in the coordinator's election.
  - consume: { on: legacy, topics: [views], as: late1, group: ranker, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: late2, group: ranker, assignor: "${assignor}" }
  - consume: { on: legacy, topics: [views], as: late3, group: ranker, assignor: "${assignor}" }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ source_members: 4 }] } }
  - await_consumer: { name: t1, more: 20 }
  - shell: { run: "rm frozen" }
  - await_command: { name: cutover }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ redeploy: { through_target: 1, instances: 4 } }] } }
  - await_consumer: { name: t1, assigned: 4, more: 100, assignments_max: 1 }
  - finish: { load: load }
  - expect_delivered: { consumers: [t1, late1, late2, late3], loads: [load], repeats: none, errors_max: 0 }
  - produce: { on: legacy, topic: views, as: more, background: true, rate: 100, records: { seed: 2, bytes_max: 200, now: true } }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: late1, assigned: 1, more: 5 }
  - await_consumer: { name: t1, assigned: 1, more: 5 }
  - finish: { load: more }
  # With a cooperative assignor, Java's auto-commit omits the records that it polls during any rebalance.
  - expect_delivered: { consumers: [t1, late1, late2, late3], loads: [load, more], repeats: uncommitted, errors_max: 0 }
