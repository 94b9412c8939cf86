claim: A cooperative group with a heartbeat every 3 s moves within the default pause_max, whole or a share of it, and no member is removed while it consumes.
tier: all
matrix: { "source commit third": [2.8.2 auto java, 3.9.1 each franz-go, 4.1.1 auto rdkafka] }
timeout_s: 400
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 300 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, assignor: cooperative-sticky, commit: "${commit}", go_on: true, properties: &timing { heartbeat.interval.ms: 3000, session.timeout.ms: 45000 } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, assignor: cooperative-sticky, commit: "${commit}", go_on: true, properties: *timing, client: java }
  # With a heartbeat every 0.5 s, it is the first to stop and waits longest.
  - consume: { on: legacy, topics: [views], as: s3, group: ranker, assignor: cooperative-sticky, commit: "${commit}", go_on: true, client: "${third}" }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, assignor: cooperative-sticky, commit: "${commit}", go_on: true, properties: *timing }
  - consume: { on: target, topics: [views], as: t2, group: ranker, assignor: cooperative-sticky, commit: "${commit}", go_on: true, properties: *timing, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - for_each:
      name: share
      in: ["", "--partitions 3", "", "--partitions 2"]
      steps:
        - towpath: { run: "cutover views --group ranker --accept members-ready --dry-run", within_s: 60 }
        - shell: { run: "$TOWPATH cutover views --group ranker --accept members-ready ${share} --service http://${service.http} > said 2>&1; cat said; grep -q 'cutover done' said && ! grep 'had to' said" }
        - await_consumer: { name: t1, more: 50 }
        - towpath: { run: "rollback views --group ranker" }
        - await_consumer: { name: s1, assigned: 2, more: 50 }
        - await_consumer: { name: s2, assigned: 2, more: 50 }
        - await_consumer: { name: s3, assigned: 2, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, s3, t1, t2], loads: [load], repeats: uncommitted }
