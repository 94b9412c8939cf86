claim: A minute after the last direct write, the producers move without an override. Deny ACLs must then wait a day for a topic with a long pause in its history, and for a topic whose producer has not appeared on the target.
tier: all
matrix: { source: ["3.9.1"] }
timeout_s: 300
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: rare, partitions: 2, configs: { retention.ms: "-1" } }
  - topic: { on: legacy, name: idle, partitions: 2, configs: { retention.ms: "-1" } }
  - topic: { on: legacy, name: views, partitions: 2, configs: { retention.ms: "-1" } }
  - produce: { on: legacy, topic: rare, as: long_ago, records: { count: 10, bytes_max: 200 } }
  - produce: { on: legacy, topic: rare, as: rare, records: &now { count: 20, bytes_max: 200, now: true } }
  - produce: { on: legacy, topic: idle, as: idle, records: *now }
  - produce: { on: legacy, topic: views, as: views, records: *now }
  - shell: { run: 'for name in rare idle views; do echo "{ family: $name, source: legacy, target: target, topics: [$name] }" > $name.yaml; done' }
  - towpath: { run: "link rare.yaml idle.yaml views.yaml" }
  - produce: { on: target, topic: rare, as: rare_redeployed, records: *now }
  - produce: { on: target, topic: views, as: views_redeployed, records: *now }
  - towpath: { run: "cutover views --producers", exit: 3, says: ["may still write directly"] }
  - towpath: { run: "migrate views rare idle", says: ["everything has moved"] }
  - towpath: { run: "strays list views --json", says: ['"quiet_remaining_ms":0'] }
  - towpath: { run: "strays list rare --json", says: ['"quiet_remaining_ms":89'] }
  - towpath: { run: "strays list idle --json", says: ['"quiet_remaining_ms":89'] }
