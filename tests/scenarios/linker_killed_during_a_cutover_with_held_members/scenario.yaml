claim: If the service is killed during a cutover, members on both sides stay, see no error, and nothing is lost or comes twice, but for what a cooperative leader had not committed.
tier: ci
matrix: { "source second assignor commit repeats": [towpath rdkafka range each none] }
matrix_full: { "source second assignor commit repeats": [3.9.1 java range each none] }
matrix_all: { "source second assignor commit repeats": [3.9.1 java range each none, 4.1.1 java cooperative-sticky auto uncommitted] }
timeout_s: 600
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker, assignor: "${assignor}", commit: "${commit}" }
  - consume: { on: legacy, topics: [views], as: source-2, group: ranker, assignor: "${assignor}", commit: "${commit}", client: "${second}" }
  - await_consumer: { name: source, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker, assignor: "${assignor}", commit: "${commit}" }
  - consume: { on: target, topics: [views], as: target-2, group: ranker, assignor: "${assignor}", commit: "${commit}", client: "${second}" }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - for_each:
      name: point
      in: ["cutover:before:journal:recorded", "cutover:before:switch", "cutover:before:journal:verifying"]
      in_all: ["holder:before:evict", "holder:after:evict", "cutover:before:journal:recorded", "cutover:before:switch", "cutover:before:journal:verifying"]
      steps:
        - kill: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - shell: { run: "$TOWPATH cutover views --group ranker --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - towpath: { run: "cutover views --group ranker" }
        - await_consumer: { name: target, more: 10 }
        - towpath: { run: "rollback views --group ranker" }
        - await_consumer: { name: source, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, source-2, target, target-2], loads: [load], repeats: "${repeats}", errors_max: 0 }
