claim: Whichever step of a move of producers the source or the target is killed at, every acknowledged record of idempotent producers is on both sides once and at the same offset.
tier: all   # minutes
matrix: { "source victim": [3.9.1 target, 4.1.1 legacy] }
timeout_s: 900
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the scenario kills it }
  - { contains: "the producer pause timed out", why: the service cannot go on without the cluster }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 100, records: { seed: 1, bytes_max: 500, now: true } }
  - produce: { on: target, topic: views, as: java, background: true, rate: 100, client: java, records: { seed: 2, bytes_max: 500, now: true } }
  - for_each:
      name: point
      in: [begun, equal, switched, turned]
      steps:
        - for_each:
            name: verb
            in: [cutover, rollback]
            steps:
              - stop: service
              - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:producers:${verb}:${point}" } }
              - start: service
              # A broker that has started again does not know what was forwarded before.
              - shell: { run: "echo '$TOWPATH ${verb} views --producers --service http://${service.http} $*' $([ ${verb} = rollback ] || echo --accept-direct) > move" }
              - shell: &ready { run: "sh move --dry-run", within_s: 60 }
              - shell: { run: "sh move || true", as: hit }
              - await_stopped: service
              - kill: "${victim}"
              - resume: service
              - start: "${victim}"
              - await_command: { name: hit }
              - await_acked: { load: rdkafka, more: 50 }
              - await_acked: { load: java, more: 50 }
              - shell: *ready
              - shell: { run: "sh move" }
  - finish: { load: rdkafka }
  - finish: { load: java }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [rdkafka, java] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 500 }
