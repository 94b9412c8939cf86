claim: An idle group, a principal that reads without a group and the old deployment of a job each block complete, until the printed commands have run.
tier: all
nodes:
  legacy: { kafka: { version: "3.9.1", users: [towpath, shop, ranker] } }
  target: { broker: { users: [towpath, shop, ranker], config: { sources: { legacy: {} } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - tool: { on: legacy, tool: acls, arguments: &service "--add --allow-principal User:towpath --operation All --cluster --topic * --group * --transactional-id *" }
  - tool: { on: target, tool: acls, arguments: *service }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:ranker --consumer --topic views --group ranker" }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:spark --operation Read --topic views" }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 30, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: nightly, group: nightly }
  - await_consumer: { name: nightly, received: 30 }
  - consume: { on: legacy, topics: [views], as: old, group: ranker, assign: true }
  - await_consumer: { name: old, received: 30 }
  - stop_consumer: { name: nightly }
  - stop_consumer: { name: old }
  - towpath: { run: "cutover views" }
  - consume: { on: target, topics: [views], as: new, group: ranker, assign: true }
  - towpath: { run: "cutover views --producers --accept-direct" }
  - towpath: { run: "complete views --accept-no-stop --dry-run --json", exit: 3, says: ["2 obstacles", "if 'nightly' is retired", "User:spark may read views"] }
  - towpath: { run: "complete views --accept no-stop --accept unplanned=nightly --accept reader=User:spark --dry-run" }
  - towpath: { run: "fence list views", within_s: 30, says: [watched] }
  - towpath: { run: "complete views --dry-run --json --accept unplanned=nightly --accept reader=User:spark", says: ["User:ranker may read views on legacy, and its group uses assign()"] }
  - shell:
      run: >-
        { $TOWPATH complete views --dry-run --json --service http://${service.http} || test $? = 3; } | grep -oE 'kafka-[a-z-]+.sh --[^;"\\]+' | sort -u
        | sed -E 's/--bootstrap-server [^ ]+/--bootstrap-server ${legacy.bootstrap}/' | PATH=$PWD/bin:$PATH sh -e
  - towpath: { run: "rollback views --accept memberless --dry-run --json", exit: 3, says: ["User:ranker may not Read topic views"] }
  - towpath: { run: "complete views", says: ["the migration has ended"] }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load], repeats: none }
