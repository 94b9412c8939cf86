claim: A migration stops at its limit, and does not repeat a producer cutover that was rolled back. Producer moves wait for their gates, and each override applies to its own command.
tier: fast
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: direct, records: { seed: 1, count: 10, now: true } }
  - towpath: { run: "migrate views.yaml --until linked", says: ["linked and compared"] }
  - towpath: { run: "status views --json", json: { diff: { records: 10 }, next: { action: cut over the producers, operation: null, command: towpath migrate views } } }
  - towpath: { run: "cutover views --producers --accept strays", exit: 1, says: ["does not apply", direct-writers] }
  - towpath: { run: "cutover views --producers --accept mirror-lag", exit: 2 }
  - towpath: { run: "pause views" }
  - towpath: { run: "cutover views --producers --when-ready --accept direct-writers", as: armed }
  - towpath: { run: "operations --json", within_s: 30, says: ["armed, but blocked"] }
  - towpath: { run: "resume views" }
  - await_command: { name: armed }
  - towpath: { run: "complete views --dry-run --accept-no-stop --accept unplanned=a,b", says: ["towpath complete views --accept unplanned='a,b' --accept no-stop"] }
  - towpath: { run: "rollback views --producers --when-ready" }
  - towpath: { run: "migrate views", as: migration, says: ["everything has moved"] }
  - towpath: { run: "operations --json", within_s: 30, says: ["the producers were rolled back"] }
  - towpath: { run: "cutover views --producers --accept direct-writers" }
  - await_command: { name: migration }
