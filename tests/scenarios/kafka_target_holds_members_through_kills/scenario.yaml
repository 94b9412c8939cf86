claim: A group moves to a Kafka cluster and back with members held on both sides, although the service is killed during the moves; nobody sees an error, nothing is lost or comes twice.
tier: full
matrix: { target: ["3.9.1"] }
matrix_all: { target: ["4.1.1"] }
timeout_s: 600
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { kafka: { version: "${target}" } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, transactions: { size: 20, ends: [commit, abort, commit] }, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - for_each:
      name: point
      in: ["before:journal:verifying"]
      in_all: ["after:journal:draining", "before:journal:verifying"]
      steps:
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "cutover:${point}" } }
        - start: service
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH cutover views --service http://${service.http} || true", as: hit }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: hit, within_s: 120 }
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - towpath: { run: "cutover views" }
        - await_consumer: { name: t1, assigned: 2, more: 10 }
        - await_consumer: { name: t2, assigned: 2, more: 10 }
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "rollback:${point}" } }
        - start: service
        - towpath: { run: "rollback views --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH rollback views --service http://${service.http} || true", as: hit }
        - await_exit: { node: service }
        - environment: { of: service }
        - start: service
        - await_command: { name: hit, within_s: 120 }
        - towpath: { run: "rollback views --dry-run", within_s: 90 }
        - towpath: { run: "rollback views" }
        - await_consumer: { name: s1, assigned: 2, more: 10 }
        - await_consumer: { name: s2, assigned: 2, more: 10 }
  # Those that the last rollback stopped join again with their next heartbeat.
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cancel views --dry-run", exit: 1, says: ["2 held"] }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], renumbered: true, repeats: none, errors_max: 0 }
  - towpath: { run: "diff views" }
  - expect_topic: { on: target, topic: views, holds: [load], copied: [load] }
