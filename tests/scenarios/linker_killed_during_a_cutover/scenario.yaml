claim: If the service is killed during a cutover, the group ends on exactly one side; no record is lost and no committed record is delivered again.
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
  - for_each:
      name: point
      in:
        - "cutover:before:fence_source"
        - "cutover:before:journal:recorded"
        - "cutover:before:switch"
      steps:
        - kill: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - shell: { run: "$TOWPATH cutover views --group ranker --accept members-ready --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - towpath: { run: "cutover views --group ranker --accept members-ready" }
        - await_consumer: { name: target, more: 10 }
        - towpath: { run: "rollback views --group ranker --accept members-ready" }
        - await_consumer: { name: source, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: uncommitted, evicted: [source, target] }
