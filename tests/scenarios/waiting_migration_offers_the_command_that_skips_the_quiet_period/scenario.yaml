claim: While a migration waits for the quiet period, the status prints the command that skips it. The migration ends after that command.
tier: ci
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: direct, records: { seed: 1, count: 10, now: true } }
  - towpath: { run: "migrate views.yaml", as: migration, says: ["everything has moved"] }
  - towpath: { run: "status views --json", within_s: 30, says: ["`towpath cutover views --producers --accept direct-writers`"] }
  - towpath: { run: "cutover views --producers --accept direct-writers" }
  - await_command: { name: migration }
