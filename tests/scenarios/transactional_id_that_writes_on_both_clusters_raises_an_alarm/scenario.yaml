claim: A forwarded transactional producer does not fence its instance on the source, so an alarm names the ID until that instance stops.
tier: ci
matrix: { source: [towpath] }
matrix_all: { source: [towpath, "3.9.1"] }
nodes:
  legacy: { cluster: "${source}" }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 500 } } } }
steps:
  - topic: { on: legacy, name: views }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: legacy, topic: views, as: old, background: true, rate: 20, transactions: { size: 5, ends: [commit] }, properties: &id { transactional.id: till }, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: views, as: new, background: true, rate: 20, transactions: { size: 5, ends: [commit] }, properties: *id, records: { seed: 2, bytes_max: 200, now: true } }
  - towpath: { run: "status views --json", within_s: 25, says: ["two instances of the transactional producer till"] }
  - finish: { load: old }
  - towpath: { run: "status views --json", within_s: 20, json: { alarms: [] } }
  - finish: { load: new }
