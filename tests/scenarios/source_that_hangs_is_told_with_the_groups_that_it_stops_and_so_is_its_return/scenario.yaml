claim: Within 15 seconds status, readiness, metrics and log report that the source hangs, since when, which groups this stops and what to run; and within 15 seconds that it is back.
tier: full
timeout_s: 240
declared:
  - { contains: "legacy has been unreachable since", why: the scenario pauses it }
nodes:
  legacy: { kafka: { version: "4.1.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, records: { count: 200, seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - await_consumer: { name: source, received: 200 }
  - stop_consumer: { name: source }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker" }
  - page: { of: service, path: /readyz, says: [ready], lacks: ["unreachable"] }
  - pause: legacy
  - towpath:
      run: "status --json"
      within_s: 15
      json:
        outages: [{ cluster: legacy, since_ms: { $at_least: 1 }, families: [{ family: views, side: source, stopped: [features], running: [ranker] }] }]
        families: [{ family: views, outages: { $len: 1 }, alarms: { $contains: { $contains: "legacy has been unreachable since" } } }]
  - towpath: { run: "status", says: ["1 alarm", "! legacy has been unreachable since", "this stops group features and the mirror of views", "source down"] }
  - towpath: { run: "status views", says: ["views: not mirroring: legacy cannot be reached", "kafka-broker-api-versions.sh --bootstrap-server ${legacy.bootstrap}"] }
  # Restarting the service would not help, so it stays ready.
  - page: { of: service, path: /readyz, status: 200, says: ["ready\n", "legacy has been unreachable since", "group features"] }
  - metric: { of: service, name: towpath_linker_cluster_unreachable_since_timestamp_seconds, label: 'cluster="legacy"', at_least: 1, within_s: 3 }
  - metric: { of: service, name: towpath_linker_group_outage, label: 'group="features"', at_least: 1, at_most: 1, within_s: 3 }
  - metric: { of: service, name: towpath_linker_group_outage, label: 'group="ranker"', at_most: 0, within_s: 3 }
  - shell: { run: 'grep -c "WARN.*legacy has been unreachable since.*this stops group features and the mirror of views" ${service.dir}/service.log', says: ["1"] }
  - resume: legacy
  - towpath: { run: "status --json", within_s: 15, json: { outages: [], families: [{ outages: [], alarms: [] }] } }
  - page: { of: service, path: /readyz, lacks: ["unreachable"] }
  - metric: { of: service, name: towpath_linker_cluster_unreachable_since_timestamp_seconds, label: 'cluster="legacy"', at_most: 0, within_s: 3 }
  - page: { of: service, path: /metrics, lacks: ["towpath_linker_group_outage{"], within_s: 3 }
  - shell: { run: 'grep -c "INFO.*legacy is reachable again after" ${service.dir}/service.log', says: ["1"] }
  - produce: { on: legacy, topic: views, as: later, records: { count: 100, seed: 2, bytes_max: 2000 } }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  # The time is the length of the fault, which is too short for an alarm.
  - pause: legacy
  - shell: { run: "sleep 4.5" }
  - resume: legacy
  - towpath: { run: "evidence list views --json", within_s: 15, says: ["legacy did not respond to the linking service"] }
