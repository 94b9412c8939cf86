claim: If the service is killed during a move of producers, they see no error, and every acknowledged record is on both sides once and at the same offset.
tier: fast
matrix: { source: [towpath] }
matrix_all: { source: ["4.1.1"] }
timeout_s: 400
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "the producer pause timed out", why: nobody lets them go on while the service is down }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 300, records: { seed: 1, bytes_max: 500 } }
  - produce: { on: target, topic: views, as: plain, background: true, rate: 300, idempotent: false, acks: "1", records: { seed: 2, bytes_max: 500 } }
  - await_acked: { load: rdkafka, more: 100 }
  - towpath: { run: "diff views" }
  - for_each:
      name: verb
      in: ["cutover", "rollback"]
      steps:
        - for_each:
            name: point
            in: ["equal", "switched"]
            steps:
              - kill: service
              - environment: { of: service, set: { TOWPATH_FAILPOINT: "producers:${verb}:${point}" } }
              - start: service
              - shell: { run: "$TOWPATH ${verb} views --producers --service http://${service.http} || true", as: killed }
              - await_exit: { node: service }
              - environment: { of: service }
              - start: service
              - await_command: { name: killed }
              - towpath: { run: "${verb} views --producers", within_s: 30 }
              - await_acked: { load: rdkafka, more: 100 }
              - await_acked: { load: plain, more: 100 }
              # Back to where the next one begins.
              - shell: { run: "if [ ${verb} = cutover ]; then other=rollback; else other=cutover; fi; $TOWPATH $other views --producers --service http://${service.http}" }
              - await_acked: { load: rdkafka, more: 100 }
        - towpath: { run: "${verb} views --producers" }
  - finish: { load: rdkafka }
  - finish: { load: plain }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [rdkafka, plain] }
  - same_topics: { left: legacy, right: target, topics: [views], at_least: 1000 }
