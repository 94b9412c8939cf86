claim: A live group moves to a broker that copies its ACLs and users, and back, with SASL_SSL everywhere and a service that may do no more than `plan permissions` prints; no record is lost.
tier: full
matrix: { source: ["4.1.1"] }
matrix_all: { source: ["3.9.1", "4.1.1"] }
timeout_s: 240
nodes:
  legacy: { kafka: { version: "${source}", users: [towpath, shop, ranker] } }
  target: { broker: { users: [towpath] } }
  service: { serve: { target: target } }
declared:
  - contains: 'resource="towpath-link-diff"'
    why: The permission to look up this group on the target is optional, and `plan permissions` prints it as a comment.
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:shop --producer --topic views" }
  - shell: { run: "$TOWPATH plan permissions plan.yaml --consumer User:ranker | sed 's/SOURCE_ADDRESS/${legacy.bootstrap}/; s/TARGET_ADDRESS/${target.bootstrap}/' | PATH=$PWD/bin:$PATH sh -e" }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, login: { user: shop }, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, login: &ranker { user: ranker }, go_on: true }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java, login: *ranker, go_on: true }
  - await_consumer: { name: s1, assigned: 2, received: 50 }
  - await_consumer: { name: s2, assigned: 2, received: 50 }
  - towpath: { run: "link plan.yaml", says: ["User:ranker may Read group ranker", "user ranker", "user shop"] }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker, login: *ranker }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java, login: *ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 2, more: 50 }
  - await_consumer: { name: t2, assigned: 2, more: 50 }
  - towpath: { run: "rollback views --accept members-ready --json", json: { exit_code: 0 } }
  - stop_consumer: { name: s1 }
  - stop_consumer: { name: s2 }
  - consume: { on: legacy, topics: [views], as: s3, group: ranker, login: *ranker }
  - await_consumer: { name: s3, assigned: 4, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, s3, t1, t2], loads: [load], repeats: uncommitted, evicted: [s1, s2, t1, t2], within_s: 120 }
