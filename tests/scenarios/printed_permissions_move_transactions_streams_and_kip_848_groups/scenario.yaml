claim: With only the ACLs that `plan permissions` prints, a Streams application, a KIP-848 group and a forwarded transactional producer move and return; a cutover is blocked while the target denies the application its transactional IDs, or ACLs could hide a sink topic.
tier: all
matrix: { security: [own, copy] }
timeout_s: 900
nodes:
  legacy: { kafka: { version: "4.1.1", users: [towpath, shop, ranker] } }
  target: { broker: { users: [towpath, shop, ranker], config: { sources: { legacy: {} } } } }
  service: { serve: { target: target } }
declared:
  - { contains: 'resource="towpath-link-diff"', why: "`plan permissions` prints this optional permission as a comment." }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - topic: { on: legacy, name: totals, partitions: 4 }
  - topic: { on: legacy, name: orders, partitions: 2 }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:shop --producer --topic views --topic orders" }
  - shell: { run: "$TOWPATH plan permissions plan.yaml --consumer User:ranker --producer User:shop --transactional-id transactions-of-till > grants.sh" }
  - shell: { run: "sed -n 's/SOURCE_ADDRESS/${legacy.bootstrap}/p' grants.sh | PATH=$PWD/bin:$PATH sh -e" }
  - shell: { run: "sed -n 's/TARGET_ADDRESS/${target.bootstrap}/p' grants.sh | PATH=$PWD/bin:$PATH sh -e" }
  - start_processors: { on: legacy, kind: streams, login: &ranker { user: ranker }, properties: &streams { repartition.purge.interval.ms: "2000" } }
  - consume: { on: legacy, topics: [orders], as: s1, group: archive, protocol: consumer, client: rdkafka, login: *ranker }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 20, login: { user: shop }, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: orders, as: till, background: true, rate: 20, login: { user: shop }, transactions: { size: 5, ends: [commit] }, records: { seed: 2, bytes_max: 200, now: true } }
  - await_processors: { on: legacy, partitions: 4, more: 5 }
  - towpath: { run: "diff views", within_s: 90, says: [ranker-counts-changelog] }
  - start_processors: { on: target, kind: streams, login: *ranker, properties: *streams }
  - consume: { on: target, topics: [orders], as: t1, group: archive, protocol: consumer, client: rdkafka, login: *ranker }
  - towpath: { run: "cutover views --group archive --dry-run", within_s: 90 }
  - towpath: { run: "cutover views --group archive", says: ["on the source held"] }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - tool: { on: target, tool: acls, arguments: "--add --deny-principal User:ranker --operation Write --transactional-id *" }
  - towpath: { run: "cutover views --producers --dry-run", exit: 3, says: ["User:ranker may Write", "--remove --deny-principal"] }
  - tool: { on: target, tool: acls, arguments: "--remove --force --deny-principal User:ranker --operation Write --transactional-id *" }
  - topic: { on: legacy, name: windows, partitions: 1 }
  - towpath: { run: "cutover views --producers --dry-run" }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:ranker --operation Write --topic windows" }
  - towpath: { run: "cutover views --producers --dry-run", exit: 4, says: ["may also write to windows"] }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:towpath --operation Read --topic windows" }
  - towpath: { run: "cutover views --producers --dry-run", exit: 3, says: ["no link mirrors windows"] }
  - shell: { run: "echo 'ignored_topics: [windows]' >> plan.yaml" }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - towpath: { run: "cutover views --producers" }
  - await_processors: { on: target, partitions: 4, more: 15 }
  - await_consumer: { name: t1, assigned: 2, more: 10 }
  - towpath: { run: "rollback views --producers" }
  - towpath: { run: "rollback views --group archive" }
  - await_processors: { on: legacy, partitions: 4, more: 15 }
  - await_consumer: { name: s1, assigned: 2, more: 10 }
  - towpath: { run: "cutover views --producers" }
  - await_processors: { on: target, partitions: 4, more: 15 }
  - finish: { load: load }
  - finish: { load: till }
  - expect_processed: { on: legacy, load: load }
  - expect_processed: { on: target, load: load }
  - expect_topic: { on: legacy, topic: orders, holds: [till], copied: [till] }
  - towpath: { run: "diff views" }
