claim: While a required domain does not pass, the status and the console lead to the scorecard instead of the completion, and the evidence has the armed move that it blocked.
tier: fast
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: direct, records: { seed: 1, count: 10, now: true } }
  - towpath: { run: "migrate plan.yaml --until linked", says: ["linked and compared"] }
  - towpath: { run: "cutover views --producers --when-ready=1s --accept direct-writers", exit: 3 }
  - towpath: { run: "evidence list views", says: ["cutover was blocked"] }
  - towpath: { run: "cutover views --producers --when-ready --accept direct-writers --accept readiness" }
  - towpath: { run: "status views --json", within_s: 15, json: { next: { action: "pass the scorecard, then complete the migration" } } }
  - page: { of: service, path: /console/families/views, says: ["Check the scorecard", "Review the completion"], lacks: ["Complete the migration"] }
