claim: Producers move to a cluster of three brokers and back while partitions are transferred and brokers drain or are killed; none sees an error, and the diff is empty.
tier: full
matrix: { "source how": [towpath kill] }
matrix_all: { "source how": [towpath kill, 4.1.1 stop] }
timeout_s: 280
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { brokers: 3, config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "declared a broker down", why: brokers are killed }
  - { contains: "the producer pause timed out", why: the service is killed while the producers are paused }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - towpath: { run: "link plan.yaml" }
  - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
  - produce: { on: target, topic: views, as: plain, background: true, rate: 200, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: views, as: till, background: true, rate: 100, transactions: { size: 30, ends: [commit, abort, commit] }, records: { seed: 2, bytes_max: 200, now: true } }
  # Without --accept-direct: the forwarded offsets travel with their partitions.
  - for_each:
      name: verb
      in: [cutover, rollback]
      steps:
        - await_acked: { load: till, more: 60 }
        - move_leaders: { on: target, topic: views }
        - stop: target/2
        - await_acked: { load: plain, more: 50 }
        - start: target/2
        - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
        - shell: { run: "$TOWPATH ${verb} views --producers --service http://${service.http}", as: moving }
        - move_leaders: { on: target, topic: views }
        - await_command: { name: moving }
  # A pause that the service never ends. The failure of a broker ends it; after a drain it times out.
  - for_each:
      name: verb
      in: [cutover, rollback]
      steps:
        - kill: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "producers:${verb}:equal" } }
        - start: service
        - shell: { run: "$TOWPATH ${verb} views --producers --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - ${how}: target/1
        - await_acked: { load: plain, more: 200 }
        - await_acked: { load: till, more: 60 }
        - start: target/1
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
        - kill: target/3
        - await_acked: { load: till, more: 90 }
        - shell: { run: "$TOWPATH ${verb} views --producers $([ ${verb} = rollback ] || echo --accept-direct) --service http://${service.http}" }
        - start: target/3
        - await_acked: { load: till, more: 60 }
  - finish: { load: till }
  - finish: { load: plain }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [plain, till] }
  - same_topics: { left: legacy, right: target, topics: [views], isolations: [read_committed], at_least: 500 }
  - towpath: { run: "diff views" }
