claim: A subscribed topic or a redeployed group that the plan lacks raises an alarm, and so does an authorizer that only the source gets; the topic blocks the cutover even after its last subscriber has left.
tier: full
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 200 } } } }
declared:
  - { contains: "has been unreachable since", why: the scenario restarts the source }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - topic: { on: legacy, name: views-eu, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, pattern: "^views.*", as: early, group: ranker }
  - await_consumer: { name: early, assigned: 3 }
  - towpath: { run: "link plan.yaml", exit: 1, says: ["its members subscribe to views-eu"] }
  - stop_consumer: { name: early }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, pattern: "^views.*", as: t1, group: ranker }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - consume: { on: legacy, pattern: "^views.*", as: s1, group: ranker }
  - towpath: { run: "status views", within_s: 30, says: ["which the plan lacks: views-eu"] }
  - stop_consumer: { name: s1 }
  - await_consumer: { name: t1, assigned: 2, more: 50 }
  - towpath: { run: "status views", within_s: 30, says: ["1 of 1 instance", "which the plan lacks: views-eu"] }
  - towpath: { run: "cutover views", exit: 3, says: ["no link mirrors views-eu"] }
  - stop_consumer: { name: t1 }
  - consume: { on: legacy, topics: [views], as: old, group: forgotten, go_on: true }
  - consume: { on: target, topics: [views], as: new, group: forgotten }
  - towpath: { run: "status views", within_s: 30, says: ["groups outside the plan", ": forgotten"] }
  - stop: legacy
  - shell: { run: "echo '{ producer_ids_from_zero: true, authorizer: acls, super_users: [\"User:ANONYMOUS\"] }' > legacy.yaml" }
  - start: legacy
  - towpath: { run: "status views", within_s: 30, says: ["only the source enforces ACLs"] }
