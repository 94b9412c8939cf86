claim: A plan cannot add a topic whose committed offsets a cutover could not see, until the group is rolled back.
tier: full
nodes:
  legacy: { broker: { users: [towpath] } }
  target: { broker: {} }
  service: { serve: { target: target } }
declared:
  - { contains: 'resource="carts"', why: the service may not describe this topic at first }
  - { contains: 'resource="heartbeats"', why: the service checks whether it can see the topics of MirrorMaker 2 }
  - { contains: 'resource="towpath-describe-probe"', why: the service checks whether it can see all topics }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - produce: { on: legacy, topic: views, as: views, idempotent: false, records: { count: 5, seed: 1, bytes_max: 200, now: true } }
  - produce: { on: legacy, topic: carts, as: carts, idempotent: false, records: { count: 5, seed: 2, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views, carts], as: s1, group: ranker }
  - await_consumer: { name: s1, received: 10 }
  - stop_consumer: { name: s1 }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:towpath --operation All --cluster --group * --topic views --topic __consumer_offsets" }
  - towpath: { run: "link plan.yaml --accept open-target", says: ["flows of MirrorMaker 2 may have been missed"] }
  - towpath: { run: "cutover views" }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:towpath --operation All --topic carts" }
  - shell: { run: "sed 's/^topics.*/topics: [views, carts]/' plan.yaml > both.yaml" }
  - towpath: { run: "link both.yaml", exit: 1, says: ["has moved without its committed offsets of carts"] }
  - towpath: { run: "rollback views" }
  - towpath: { run: "link both.yaml --accept open-target" }
  - towpath: { run: "cutover views" }
  - expect_offsets: { on: target, group: ranker, topic: carts, offsets: [5] }
