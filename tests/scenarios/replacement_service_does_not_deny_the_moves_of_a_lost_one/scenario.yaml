claim: A service that replaces one with a lost store rejects a family whose offsets a direct write has shifted, and protects a moved group until its cutover is repeated.
tier: all
timeout_s: 240
needs: [kcat]
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  east: { serve: { target: target, config: { name: east, limits: { topic_check_ms: 300 } } } }
  west: { serve: { target: target, config: { name: west, store: "file://${dir}/west-store" } } }
declared:
  - { contains: "has no record of its cutover", why: the replacement has not moved the group }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, records: { count: 20, seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 20 }
  - shell: { run: "echo '{ family: carts, source: legacy, target: target, topics: [carts] }' > carts.yaml" }
  - towpath: { run: "link plan.yaml carts.yaml --service http://${east.http}" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "cutover views --when-ready=1m --service http://${east.http}" }
  - towpath: { run: "cutover carts --producers --accept direct-writers --service http://${east.http}", within_s: 30 }
  - kill: east
  - shell: { run: "echo direct | kcat -b ${legacy.bootstrap} -P -t carts" }
  - &write { shell: { run: "seq 20 | kcat -b ${target.bootstrap} -P -t carts" } }
  - towpath: { run: "link plan.yaml --service http://${west.http}", within_s: 30 }
  - towpath: { run: "link carts.yaml --json --service http://${west.http}", exit: 1, says: ["the producers of carts write to the target"] }
  - towpath: { run: "rollback views --group ranker --json --service http://${west.http}", exit: 1, says: ["has no record of its cutover"] }
  - towpath: { run: "cutover views --json --service http://${west.http}", exit: 1, says: ["has no record of its cutover"] }
  - towpath: { run: "fence release views --group ranker --json --service http://${west.http}", exit: 1, says: ["has no record of its cutover"] }
  - towpath: { run: "cancel views --json --service http://${west.http}", exit: 1, says: ["has no record of its cutover"] }
  - tool: { on: target, tool: configs, arguments: "--alter --topic carts --delete-config towpath.mirror.link" }
  - *write
  - shell: { run: "test $(kcat -b ${target.bootstrap} -Ceq -t carts | wc -l) = 40" }
  - towpath: { run: "link carts.yaml --json --service http://${west.http}", exit: 1, says: ["an ordinary topic with records"] }

  - stop_consumer: { name: old }
  - stop_consumer: { name: new }
  - towpath: { run: "fence release views --group ranker --service http://${west.http}" }
  - towpath: { run: "cancel views --service http://${west.http}" }
  - towpath: { run: "link plan.yaml --service http://${west.http}" }
  - produce: { on: legacy, topic: views, as: later, records: { count: 20, seed: 2, bytes_max: 200, now: true } }
  - consume: { on: target, topics: [views], as: again, group: ranker }
  - towpath: { run: "cutover views --when-ready=1m --service http://${west.http}" }
  - await_consumer: { name: again, received: 20 }
  - expect_delivered: { consumers: [old, new, again], loads: [load, later], repeats: none }
