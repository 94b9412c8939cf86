claim: discover proposes a rolling redeploy and link accepts it only for a bundled broker that reaches the source and enforces ACLs like the source; the printed permissions are enough for it.
tier: all   # Kafka's ACL tool runs a dozen times
nodes:
  legacy: { kafka: { version: "4.1.1", users: [towpath, ranker] } }
  target: { broker: { users: [towpath], config: &sources { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  open: { broker: { config: *sources } }
  unconnected: { broker: {} }
  service: { serve: { target: target } }
declared:
  - { contains: 'resource="towpath-link-diff"', why: the permission to look up this group is optional }
  - { contains: "operation=DescribeConfigs resource_type=Cluster", why: the permission to read broker configs and quotas is optional }
  - { contains: "lacks Read on group ranker", why: the scenario revokes this permission }
  - { contains: "mirror halted", why: the scenario deletes the topic }
  - { contains: "redeployed instances stall", why: the service stops at the end }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - towpath: { run: "plan permissions plan.yaml --forwarder User:broker", says: ["Before consumers change bootstrap.servers", "'User:broker' --operation Read --group 'ranker' --topic 'views'"] }
  - shell: { run: "$TOWPATH plan permissions plan.yaml --consumer User:ranker | sed '/^# Optional/,$d; s/SOURCE_ADDRESS/${legacy.bootstrap}/; s/TARGET_ADDRESS/${target.bootstrap}/' | PATH=$PWD/bin:$PATH sh -e" }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, login: &ranker { user: ranker }, go_on: true }
  - await_consumer: { name: s1, assigned: 4, received: 20 }
  - shell: { run: "for to in open unconnected; do sed \"s/target: target/target: $to/; /^security/d\" plan.yaml > $to.yaml; done; sed s/rolling/held/ plan.yaml > held.yaml" }
  - towpath: { run: "link open.yaml", exit: 1, says: ["only the source enforces ACLs"] }
  - towpath: { run: "link unconnected.yaml", exit: 1, says: ["add the source under `sources:`"] }
  - topic: { on: open, name: carts, partitions: 1 }
  - shell: { run: "echo '{ family: carts, source: open, target: legacy, topics: [carts], groups: [{ name: g, redeploy: rolling }] }' > kafka.yaml" }
  - towpath: { run: "link kafka.yaml", exit: 1, says: ["the target is a Kafka cluster", "--when-ready"] }
  - shell: { run: "$TOWPATH doctor --config ${service.dir}/service.yaml --plan open.yaml", exit: 1, says: ["only the source enforces ACLs"] }
  - shell: { run: "$TOWPATH discover legacy --config ${service.dir}/service.yaml --target open --sample 1s --plans to-open; cat to-open/*", says: ["held, because only the source enforces ACLs"] }
  - shell: { run: "$TOWPATH discover legacy --config ${service.dir}/service.yaml --target target --sample 1s --plans to-target; cat to-target/*", says: ["    redeploy: rolling"] }
  - towpath: { run: "link held.yaml" }
  - consume: { on: target, topics: [views], as: waiting, group: ranker, login: *ranker }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "link plan.yaml", exit: 1, says: ["1 instance on the target would start consuming"] }
  - stop_consumer: { name: waiting }
  - towpath: { run: "link plan.yaml" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, login: *ranker, go_on: true }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  - tool: { on: legacy, tool: acls, arguments: "--remove --force --allow-principal User:towpath --operation Read --group ranker" }
  - towpath: { run: "status views --json", within_s: 15, json: { groups: [{ alarms: { $contains: { $contains: denies } } }] } }
  - towpath: { run: "cutover views --dry-run", exit: 3, says: ["Read on group ranker at the source, as the user in the broker's `sources:`"] }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:towpath --operation Read --group ranker" }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  - finish: { load: load }
  - delete_topic: { on: legacy, topic: views }
  - topic: { on: legacy, name: views, partitions: 4 }
  - towpath: { run: "status views --json", within_s: 30, json: { alarm_details: { $contains: { kind: mirror_halted, subject: { topic: views } } } } }
