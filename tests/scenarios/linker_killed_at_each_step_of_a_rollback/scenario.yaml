claim: Whichever step of a rollback the linker is killed at, the group ends on exactly one side; no record is lost and committed offsets never move back.
tier: fast
matrix: { source: [towpath] }
matrix_all: { source: ["3.9.1"] }
timeout_s: 600
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker, go_on: true }
  - await_consumer: { name: source, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker, go_on: true }
  - towpath: { run: "cutover views --group ranker --accept members-ready" }
  - await_consumer: { name: target, more: 10 }
  - for_each:
      name: point
      in:
        - "rollback:before:quiet_target"
        - "rollback:before:commit_at_source"
        - "rollback:before:release_fence"
      # A crash after one effect is a crash before the next.
      in_all:
        - "rollback:before:journal:preflight"
        - "rollback:before:evaluate_gates"
        - "rollback:before:journal:fencing"
        - "rollback:before:quiet_target"
        - "rollback:before:route_draining"
        - "rollback:before:journal:draining"
        - "rollback:before:await_drain"
        - "rollback:before:journal:final_offsets"
        - "rollback:before:read_final_offsets"
        - "rollback:before:journal:recorded"
        - "rollback:before:commit_at_source"
        - "rollback:before:journal:committed"
        - "rollback:before:route_source"
        - "rollback:before:release_fence"
        - "rollback:before:journal:verifying"
        - "rollback:before:verify"
        - "rollback:before:journal:on_source"
        - "rollback:after:journal:on_source"
      steps:
        - kill: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - shell: { run: "$TOWPATH rollback views --group ranker --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - towpath: { run: "rollback views --group ranker" }
        - await_consumer: { name: source, more: 10 }
        - towpath: { run: "cutover views --group ranker --accept members-ready" }
        - await_consumer: { name: target, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: uncommitted }
