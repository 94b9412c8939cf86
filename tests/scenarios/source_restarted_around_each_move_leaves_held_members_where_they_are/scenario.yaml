claim: The source's coordinator is restarted before, while and after a group moves; its members stay, exactly one side reads, and nothing is lost.
tier: all
matrix: { source: ["3.9.1"] }
timeout_s: 400
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
declared:
  - { contains: legacy has been unreachable, why: it is killed }
steps:
  # A killed Kafka takes longer than 10 s to start: it waits until its own registration has expired. Members with shorter
  # sessions would be put out of the group meanwhile, and one that has not heard of it reads what another has committed.
  - topic: { on: legacy, name: views, partitions: 4 }
  # Kafka 2.8 knows no topics for a moment after its start, which makes a producer of librdkafka fail. On a busy machine
  # a restart takes longer than Java's producer waits by default.
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, client: java, properties: { max.block.ms: 300000, delivery.timeout.ms: 300000 }, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, go_on: true, properties: { session.timeout.ms: 120000 } }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java, go_on: true, properties: { session.timeout.ms: 120000 } }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - shell: { run: "$TOWPATH cutover views --group ranker --accept members-ready --service http://${service.http} || true", as: there }
  - kill: legacy
  - start: legacy
  - await_command: { name: there }
  - towpath: { run: "cutover views --group ranker --accept members-ready" }
  - await_consumer: { name: t1, assigned: 2, more: 50 }
  - await_consumer: { name: t2, assigned: 2, more: 50 }
  - kill: legacy
  - start: legacy
  - expect_quiet: { consumer: s1, for_ms: 5000 }
  - shell: { run: "$TOWPATH rollback views --group ranker --service http://${service.http} || true", as: back }
  - kill: legacy
  - start: legacy
  - await_command: { name: back }
  - towpath: { run: "rollback views --group ranker" }
  - await_consumer: { name: s1, assigned: 2, more: 50 }
  - await_consumer: { name: s2, assigned: 2, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2], loads: [load], repeats: uncommitted }
