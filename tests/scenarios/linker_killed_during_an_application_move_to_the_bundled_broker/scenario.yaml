claim: If the service is killed during its move to the bundled broker or back, an exactly-once application continues on exactly one side, and every result is exact.
tier: all
matrix: { "kind key version": [streams streams 3.9.1, loop name 4.1.1] }
timeout_s: 1800
nodes:
  legacy: { kafka: { version: "${version}" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "the producer pause timed out", why: the service is killed while the producers are paused }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - topic: { on: legacy, name: totals, partitions: 4 }
  - start_processors: { on: legacy, kind: "${kind}", version: "${version}", properties: { heartbeat.interval.ms: "500", acceptable.recovery.lag: "0", repartition.purge.interval.ms: "2000" } }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 300, now: true } }
  - start_processors: { on: target, kind: "${kind}", version: "${version}", properties: { heartbeat.interval.ms: "500", acceptable.recovery.lag: "0", repartition.purge.interval.ms: "2000" } }
  - await_processors: { on: legacy, partitions: 4, more: 5 }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  # A move is undone until the producers have switched, and is finished from then on.
  - for_each:
      name: point
      in: ["cutover:after:fence_source", "producers:cutover:equal"]
      steps:
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH cutover views --producers --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - await_processors: { on: legacy, partitions: 4, more: 5 }
  - for_each:
      name: point
      in: ["producers:cutover:switched"]
      steps:
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH cutover views --producers --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - await_processors: { on: target, partitions: 4, more: 5 }
        - towpath: { run: "rollback views --producers --dry-run", within_s: 90 }
        - towpath: { run: "rollback views --producers" }
        - await_processors: { on: legacy, partitions: 4, more: 5 }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - towpath: { run: "cutover views --producers" }
  - for_each:
      name: point
      in: ["rollback:after:quiet_target"]
      steps:
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - towpath: { run: "rollback views --producers --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH rollback views --producers --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - await_processors: { on: target, partitions: 4, more: 5 }
  - for_each:
      name: point
      in: ["producers:rollback:switched"]
      steps:
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - towpath: { run: "rollback views --producers --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH rollback views --producers --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - await_processors: { on: legacy, partitions: 4, more: 5 }
        - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
        - towpath: { run: "cutover views --producers" }
        - await_processors: { on: target, partitions: 4, more: 5 }
  - finish: { load: load }
  - expect_processed: { on: legacy, load: load }
  - expect_processed: { on: target, load: load }
  - towpath: { run: "diff views" }
