claim: While a migration waits for a quiet minute, the status names the topic. The migration ends after a person has overridden the gate.
tier: ci
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: direct, records: { seed: 1, count: 10, now: true } }
  - towpath: { run: "migrate views.yaml", as: migration, says: ["everything has moved"] }
  - towpath: { run: "status views --json", within_s: 30, says: ["a producer of views may still write directly"] }
  # No writer is observed, so the wait needs no override.
  - shell: { run: "! $TOWPATH status views --service http://${service.http} | grep -e --accept", within_s: 15 }
  - towpath: { run: "cutover views --producers --accept direct-writers" }
  - await_command: { name: migration }
