claim: If the service is killed while a group is on both sides, each partition is read on exactly one, members see no error, and nothing is lost or comes twice.
tier: ci
matrix: { "source second verb": [towpath rdkafka cutover] }
matrix_all: { "source second verb": [3.9.1 java cutover, 4.1.1 java rollback] }
timeout_s: 600
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - consume: { on: legacy, topics: [views], as: source-2, group: ranker, client: "${second}" }
  - await_consumer: { name: source, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - consume: { on: target, topics: [views], as: target-2, group: ranker, client: "${second}" }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - for_each:
      name: point
      in: ["${verb}:before:journal:draining", "${verb}:after:journal:recorded"]
      steps:
        - towpath: { run: "cutover views --group ranker --partitions 2" }
        - await_consumer: { name: target, assigned: 1, more: 10 }
        - await_consumer: { name: source, assigned: 1, more: 10 }
        - kill: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
        - start: service
        - shell: { run: "$TOWPATH ${verb} views --group ranker --service http://${service.http} || true", as: killed }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: killed }
        - towpath: { run: "${verb} views --group ranker" }
        - towpath: { run: "rollback views --group ranker" }
        - await_consumer: { name: source, assigned: 2, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, source-2, target, target-2], loads: [load], repeats: none, errors_max: 0 }
