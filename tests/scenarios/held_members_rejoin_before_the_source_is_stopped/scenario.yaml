claim: Members that the bundled broker holds have an empty assignment, and a cutover parks their joins before the route changes, so that the switch does not wait for their next heartbeat.
tier: ci
nodes:
  legacy: { broker: { config: { producer_ids_from_zero: true, groups: { initial_rebalance_delay_ms: 0 } } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 300 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - await_consumer: { name: source, received: 20 }
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:cutover:before:route_draining" } }
  - start: service
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - towpath: { run: "diff views" }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  - metric: { of: target, name: towpath_broker_group_joins_parked, at_most: 0, within_s: 10 }
  - towpath: { run: "cutover views --group ranker", as: cutover }
  - await_stopped: service
  - metric: { of: target, name: towpath_broker_group_joins_parked, at_least: 1, within_s: 10 }
  - resume: service
  - await_command: { name: cutover }
  - await_consumer: { name: target, assigned: 2, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: none, errors_max: 0 }
