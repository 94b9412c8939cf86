claim: The source's coordinator moves to another broker at each step of a cutover and of a rollback; exactly one side reads, and nothing is lost.
tier: all   # minutes
# Not 4.1.1: a broker that loses its replica during a write never responds to the waiting JoinGroup requests (KAFKA-20115).
matrix: { source: ["3.9.1", "4.2.0"] }
timeout_s: 900
nodes:
  legacy: { kafka: { version: "${source}", brokers: 2 } }
  target: { broker: {} }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the source or the service stands still }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, go_on: true, properties: { session.timeout.ms: 45000 } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java, go_on: true, properties: { session.timeout.ms: 45000 } }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, go_on: true, properties: { session.timeout.ms: 45000 } }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java, go_on: true, properties: { session.timeout.ms: 45000 } }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - for_each:
      name: point
      in: ["after:journal:fencing", "after:journal:draining", "after:journal:final_offsets", "after:journal:recorded", "after:journal:verifying"]
      steps:
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:cutover:${point}" } }
        - start: service
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH cutover views --service http://${service.http} || true", as: hit }
        - await_stopped: service
        - move_leaders: { on: legacy, topic: __consumer_offsets }
        - resume: service
        - await_command: { name: hit, within_s: 120 }
        - towpath: { run: "cutover views --dry-run", within_s: 90 }
        - towpath: { run: "cutover views" }
        - await_consumer: { name: t1, assigned: 2, more: 10 }
        - await_consumer: { name: t2, assigned: 2, more: 10 }
        - stop: service
        - environment: { of: service, set: { TOWPATH_FAILPOINT: "stop:rollback:${point}" } }
        - start: service
        - towpath: { run: "rollback views --dry-run", within_s: 90 }
        - shell: { run: "$TOWPATH rollback views --service http://${service.http} || true", as: hit }
        - await_stopped: service
        - move_leaders: { on: legacy, topic: __consumer_offsets }
        - resume: service
        - await_command: { name: hit, within_s: 120 }
        - towpath: { run: "rollback views --dry-run", within_s: 90 }
        - towpath: { run: "rollback views" }
        - await_consumer: { name: s1, assigned: 2, more: 10 }
        - await_consumer: { name: s2, assigned: 2, more: 10 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: uncommitted }
