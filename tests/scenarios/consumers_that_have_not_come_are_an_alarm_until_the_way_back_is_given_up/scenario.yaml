claim: Consumers that a cutover evicted from the source and that do not join at the target raise an alarm; once the way back is given up, status and metrics stop promising one, also after a restart of the service.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2, configs: { retention.ms: "86400000" } }
  - produce: { on: legacy, topic: views, as: load, records: { count: 200, seed: 1, bytes_max: 2000, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, go_on: true }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, go_on: true }
  - await_consumer: { name: s1, assigned: 1 }
  - await_consumer: { name: s2, assigned: 1 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker --accept members-ready" }
  - consume: { on: target, topics: [views], as: t1, group: ranker }
  - await_consumer: { name: t1, assigned: 2 }
  - towpath:
      run: "status views --json"
      within_s: 90
      json: { groups: [{ alarms: { $contains: { $contains: "1 of the 2 consumers that the cutover evicted from legacy have joined on target" } } }] }
  - metric: { of: service, name: towpath_linker_group_alarms, at_least: 1 }
  - consume: { on: target, topics: [views], as: t2, group: ranker }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ alarms: [], way_back_until_ms: { $any: true } }] } }
  - page: { of: service, path: /metrics, says: ["towpath_linker_fence_confirmed_timestamp_seconds{", "towpath_linker_way_back_until_timestamp_seconds{"] }
  - towpath: { run: "complete views --group ranker --accept-no-stop" }
  - towpath: { run: "status views --json", json: { groups: [{ record: { state: completed }, alarms: [], way_back_until_ms: null, target_members: 2 }] } }
  - page: { of: service, path: /metrics, lacks: ["towpath_linker_fence_confirmed_timestamp_seconds{", "towpath_linker_way_back_until_timestamp_seconds{"] }
  - metric: { of: service, name: towpath_linker_group_route, at_least: 3 }
  - stop: service
  - start: service
  - page: { of: service, path: /metrics, says: ['towpath_linker_group_route{family="views",group="ranker"} 3'], lacks: ["towpath_linker_way_back_until_timestamp_seconds{"] }
