claim: A topic that an application reads and another service mirrors blocks the cutover only while that mirror lags or is cancelled.
tier: all
timeout_s: 240
needs: [kcat]
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  east: { serve: { target: target, config: { name: east, limits: { topic_check_ms: 300 } } } }
  west: { serve: { target: target, config: { name: west, store: "file://${dir}/west-store" } } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: prices, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, records: { count: 20, seed: 1, bytes_max: 200, now: true } }
  - &write { shell: { run: "seq 20 | kcat -b ${legacy.bootstrap} -P -t prices" } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 20 }
  - shell: { run: "echo '{ family: prices, source: legacy, target: target, topics: [prices] }' > prices.yaml" }
  - towpath: { run: "link plan.yaml --service http://${east.http}" }
  - &link { towpath: { run: "link prices.yaml --service http://${west.http}" } }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - shell: { run: "kcat -b ${target.bootstrap} -X client.id=ranker-lookup -L -t prices" }
  - &passes { towpath: { run: "cutover views --dry-run --json --service http://${east.http}", within_s: 30, says: ["prices; not checked"] } }
  - towpath: { run: "pause prices --service http://${west.http}" }
  - *write
  - towpath: { run: "cutover views --dry-run --json --service http://${east.http}", exit: 3, says: ["the mirror of prices", "is lagging"] }
  - towpath: { run: "cancel prices --service http://${west.http}" }
  - towpath: { run: "cutover views --dry-run --json --service http://${east.http}", exit: 3, says: ["no link mirrors prices"] }
  - *link
  - *passes
  - towpath: { run: "cutover prices --producers --accept direct-writers --service http://${west.http}", within_s: 30 }
  - *passes
  - towpath: { run: "complete prices --accept no-stop --service http://${west.http}", within_s: 30 }
  - *passes
  - towpath: { run: "status views --json --service http://${east.http}", json: { alarms: [] } }
