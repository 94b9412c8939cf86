claim: A topic that only an ACL relates to a group is used by its proposed plan and blocks its cutover, and so does one that its principal was denied on the target.
tier: all
nodes:
  legacy: { broker: { users: [towpath, ranker] } }
  target: { broker: { users: [towpath, ranker] } }
  service: { serve: { target: target } }
declared:
  - { contains: "User:ranker", why: the target has no ACL for this user }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: prices, partitions: 1 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - tool: { on: legacy, tool: acls, arguments: &all "--add --allow-principal User:towpath --operation All --topic * --group * --transactional-id * --cluster" }
  - tool: { on: target, tool: acls, arguments: *all }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:ranker --operation Read --topic views --topic prices --group ranker" }
  - produce: { on: legacy, topic: views, as: load, idempotent: false, records: { count: 20, seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker, login: { user: ranker } }
  - await_consumer: { name: old, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --json", exit: 3, says: ["no link mirrors prices (an ACL allows User:ranker to read it)"] }
  - shell: { run: "$TOWPATH discover legacy --config ${service.dir}/service.yaml --sample 1s --plans plans; grep -A1 ^uses plans/views.yaml", says: ["  - prices"] }
  - towpath: { run: "link plans/prices.yaml" }
  - towpath: { run: "cutover views --dry-run", within_s: 30 }
  - produce: { on: target, topic: carts, as: lookup, background: true, idempotent: false, login: { user: ranker }, records: { count: 1, seed: 2 } }
  - towpath: { run: "cutover views --dry-run --json", within_s: 30, exit: 3, says: ["no link mirrors carts (client lookup at /127.0.0.1 as User:ranker"] }
  - finish: { load: lookup, failed_max: 1 }
  - tool: { on: target, tool: topics, arguments: "--create --topic carts", fails: true, says: ["ignored_topics"] }
  - shell: { run: "echo 'ignored_topics: [carts]' >> plan.yaml" }
  - towpath: { run: "link plan.yaml" }
  - topic: { on: target, name: carts, partitions: 1 }
  - towpath: { run: "cutover views" }
  - produce: { on: target, topic: views, as: denied, background: true, idempotent: false, login: { user: ranker }, records: { count: 1, seed: 3 } }
  - towpath: { run: "status views --json", within_s: 30, says: ["denies client denied at /127.0.0.1 as User:ranker access to views"] }
  - finish: { load: denied, failed_max: 1 }
