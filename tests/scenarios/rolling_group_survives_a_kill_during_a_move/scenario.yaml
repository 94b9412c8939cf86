claim: If the service, the broker or the source is killed during a move, a fully or partly redeployed group resumes on one side; no record is lost, and only uncommitted records are redelivered.
tier: all   # minutes
matrix: { "victim source": [service towpath, target towpath, legacy 4.1.1], "side redeployed first": ["target 2 adoption:after:evict", "legacy 1 holder:after:evict"] }
timeout_s: 900
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the scenario kills a cluster }
  - { contains: "redeployed instances stall", why: the service stops at the end }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 40, records: { seed: 1, bytes_max: 200, now: true } }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, go_on: true }
  - consume: { on: "${side}", topics: [views], as: other, group: ranker, go_on: true }
  - await_consumer: { name: other, assigned: 2, more: 5 }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - for_each:
      name: point
      in: ["${first}", "cutover:before:switch"]
      steps:
        - kill: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:${point}" } }
        - start: service
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH cutover views --service http://${service.http} || true", as: hit }
        - await_stopped: service
        - environment: { of: service }
        - kill: "${victim}"
        - start: "${victim}"
        - resume: service
        - await_command: { name: hit, within_s: 120 }
        # The group resumes without another command, on whichever side the move has left it.
        - await_consumer: { name: t1, more: 20 }
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - towpath: { run: "cutover views" }
        - await_consumer: { name: t1, more: 20 }
        - towpath: { run: "rollback views" }
        - await_consumer: { name: other, assigned: 2, more: 5 }
        - await_consumer: { name: t1, assigned: 2, more: 5 }
        - towpath: { run: "status views", within_s: 60, says: ["ranker: ${redeployed} of 2 instances"] }
  - for_each:
      name: point
      in: ["rollback:before:journal:recorded", "rollback:before:release_fence"]
      steps:
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - towpath: { run: "cutover views" }
        - kill: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:${point}" } }
        - start: service
        - towpath: { run: "rollback views --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH rollback views --service http://${service.http} || true", as: hit }
        - await_stopped: service
        - environment: { of: service }
        - kill: "${victim}"
        - start: "${victim}"
        - resume: service
        - await_command: { name: hit, within_s: 120 }
        # The group resumes without another command, on whichever side the move has left it.
        - await_consumer: { name: t1, more: 20 }
        - towpath: { run: "rollback views --dry-run", within_s: 90 }
        - towpath: { run: "rollback views" }
        - await_consumer: { name: other, assigned: 2, more: 5 }
        - await_consumer: { name: t1, assigned: 2, more: 5 }
        - towpath: { run: "status views", within_s: 60, says: ["ranker: ${redeployed} of 2 instances"] }
  - finish: { load: load }
  - expect_delivered: { consumers: [t1, other], loads: [load], repeats: uncommitted }
