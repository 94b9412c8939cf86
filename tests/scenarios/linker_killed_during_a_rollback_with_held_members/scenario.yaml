claim: If the service is killed during a rollback, members on both sides stay, see no error, and nothing is lost or comes twice.
tier: ci
matrix: { "source second": [towpath rdkafka] }
matrix_all: { "source second": [2.8.2 java, 4.1.1 java] }
timeout_s: 600
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - consume: { on: legacy, topics: [views], as: source-2, group: ranker, client: "${second}" }
  - await_consumer: { name: source, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - consume: { on: target, topics: [views], as: target-2, group: ranker, client: "${second}" }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --group ranker" }
  - await_consumer: { name: target, more: 10 }
  - for_each:
      name: point
      in: ["rollback:before:journal:recorded", "rollback:before:commit_at_source", "rollback:before:release_fence"]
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
        - towpath: { run: "cutover views --group ranker" }
        - await_consumer: { name: target, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, source-2, target, target-2], loads: [load], repeats: none, errors_max: 0 }
