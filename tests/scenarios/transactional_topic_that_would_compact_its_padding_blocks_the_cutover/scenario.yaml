claim: A delete.retention.ms with which compaction would leave empty control batches blocks the producer cutover, and raises an alarm if it is set later.
tier: full
matrix: { source: [towpath] }
matrix_all: { source: [towpath, "3.9.1"] }
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 500 } } } }
steps:
  - topic: { on: legacy, name: views, configs: { cleanup.policy: compact, message.timestamp.after.max.ms: "3600000", delete.retention.ms: "100" } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --producers --accept-direct --dry-run" }
  - produce: { on: target, topic: views, as: before, transactions: { size: 5, ends: [commit] }, records: { count: 10, seed: 1, bytes_max: 200, now: true } }
  - towpath: { run: "cutover views --producers --accept-direct --json", exit: 3, says: [kafka-python, "--add-config delete.retention.ms=86400000"] }
  - alter_topic: { on: legacy, name: views, configs: { cleanup.policy: compact, message.timestamp.after.max.ms: "3600000", delete.retention.ms: "86400000" } }
  - shell: { run: "grep -q 'delete.retention.ms: source 86400000.*set on the target' service/service.log", within_s: 20 }
  - towpath: { run: "cutover views --producers --accept-direct" }
  - produce: { on: target, topic: views, as: after, transactions: { size: 5, ends: [commit] }, records: { count: 10, seed: 2, bytes_max: 200, now: true } }
  - alter_topic: { on: target, name: views, configs: { cleanup.policy: compact, message.timestamp.after.max.ms: "3600000", delete.retention.ms: "200" } }
  - towpath: { run: "status views --json", within_s: 20, says: ["with delete.retention.ms=200, the target deletes"] }
  - alter_topic: { on: legacy, name: views, configs: { cleanup.policy: compact, message.timestamp.after.max.ms: "3600000", delete.retention.ms: "200" } }
  - towpath: { run: "status views --json", within_s: 20, says: [kafka-python, "--bootstrap-server ${target.bootstrap} --alter"] }
  - alter_topic: { on: target, name: views, configs: { cleanup.policy: compact, message.timestamp.after.max.ms: "3600000", delete.retention.ms: "86400000" } }
  - towpath: { run: "status views --json", within_s: 20, json: { alarms: [] } }
