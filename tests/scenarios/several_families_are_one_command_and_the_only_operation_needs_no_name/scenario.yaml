claim: One command links, compares or shows several families; the only operation under way needs no name; a cluster that does not answer is named while the verb retries.
tier: ci
timeout_s: 180
nodes:
  legacy: { broker: {} }
  target: { broker: {} }
  service: { serve: { target: target } }
declared:
  - { contains: "legacy has been unreachable", why: the source is killed under a link }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - topic: { on: legacy, name: prices, partitions: 1 }
  - produce: { on: legacy, topic: views, as: load, idempotent: false, records: { count: 300, bytes_max: 2000 } }
  - produce: { on: legacy, topic: carts, as: carts, idempotent: false, records: { count: 100, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: ranker, group: ranker }
  - await_consumer: { name: ranker, received: 300 }
  # joins.yaml uses a topic of views.yaml, and neither is linked yet. A misspelt group is a warning, not an error.
  - towpath: { run: "link joins.yaml views.yaml --dry-run", says: ["link of 2 families: ready", "legacy has no group rankre: did you mean ranker?"] }
  - towpath: { run: "link --all --json", json: { schema: towpath/link/v1, exit_code: 0, families: [{ family: views, outcome: { topics: [views] } }, { family: joins }] } }
  - towpath: { run: "diff --all --json", within_s: 30, json: { schema: towpath/diff/v1, exit_code: 0, families: [{ family: joins }, { family: views, outcome: { records: 300 } }] } }
  - towpath: { run: "status joins views", says: ["joins: mirroring", "views: mirroring"] }
  - towpath: { run: "status veiws", exit: 1, says: ["did you mean views?"] }
  - towpath: { run: "cutover views --group rankr", exit: 1, says: ["did you mean ranker?"] }
  - towpath: { run: "cutover --all --dry-run --accept members-ready --json", json: { families: [{ family: joins }, { family: views }] }, exit: 3 }
  - towpath: { run: "cutover --all", exit: 2, says: ["--dry-run"] }
  - towpath: { run: "operations", says: ["no operation is in progress"] }
  # The group's member does not leave the source, so the move waits for it.
  - towpath: { run: "cutover views --group ranker --accept members-ready", as: waiting, exit: 1 }
  - towpath: { run: "operations --json", within_s: 30, json: { operations: [{ verb: cutover, family: views, state: running }] } }
  - towpath: { run: "status", says: ["in progress", "cutover-"] }
  - towpath: { run: "watch", as: watching, exit: 1 }
  - towpath: { run: "abort --reason enough", says: ["abort requested"] }
  - await_command: { name: waiting }
  - await_command: { name: watching }
  - towpath: { run: "watch", exit: 1, says: ["no operation is in progress"] }
  - shell: { run: "TOWPATH_COMPLETE=fish TOWPATH_SERVICE=http://${service.http} $TOWPATH -- towpath cutover ''", says: ["joins\tmirroring", "views\tmirroring"], within_s: 30 }
  - shell: { run: "TOWPATH_COMPLETE=fish TOWPATH_SERVICE=http://${service.http} $TOWPATH -- towpath cutover joins --group ''", says: ["joiner\tjoins"], within_s: 30 }
  - kill: legacy
  - shell: { run: "$TOWPATH link prices.plan --service http://${service.http} 2>said", as: late }
  - shell: { run: "grep 'legacy does not respond' said", within_s: 60 }
  - start: legacy
  - await_command: { name: late }
