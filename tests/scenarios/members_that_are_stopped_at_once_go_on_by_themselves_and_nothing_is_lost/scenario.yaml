claim: Members that are stopped at once lose their place without being waited for, go on by themselves, and nothing is lost.
tier: full
matrix: { source: ["3.9.1"], times: ["1"] }
matrix_all: { source: ["3.9.1", "4.1.1"], times: ["3"] }
timeout_s: 900
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, go_on: true }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, go_on: true, client: java }
  - await_consumer: { name: s1, assigned: 3, received: 20 }
  - await_consumer: { name: s2, assigned: 3, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, go_on: true }
  - consume: { on: target, topics: [views], as: t2, group: ranker, go_on: true, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - repeat:
      times: ${times}
      steps:
        - towpath: { run: "cutover views --group ranker --accept members-ready" }
        - await_consumer: { name: t1, more: 20 }
        - towpath: { run: "rollback views --group ranker" }
        - await_consumer: { name: s1, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: any }   # they process on until they notice
