claim: An armed cutover expires, stays cancelled after a kill, and otherwise survives one; it moves a single instance only when that has arrived, and writes no evidence while it waits.
tier: ci
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 40 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --when-ready=2h --dry-run", says: ["towpath cutover views --group ranker --when-ready=2h"] }
  - towpath: { run: "cutover views --when-ready=100ms", exit: 3, says: ["expired; not moved: ranker"] }
  - towpath: { run: "cutover views --when-ready", as: cancelled, exit: 1, says: ["no longer armed", "wrong-day"] }
  - towpath: { run: "status views", within_s: 30, says: ["is armed by"] }
  - towpath: { run: "cutover views --when-ready=1h", exit: 1, says: ["another move is armed", "towpath abort cutover-"] }
  - towpath: { run: "abort --reason wrong-day" }
  - await_command: { name: cancelled }
  - towpath: { run: "cutover views --when-ready --reason ticket-7", as: armed, says: ["ranker moved"] }
  - towpath: { run: "status views", within_s: 30, says: ["is armed by"] }
  - kill: service
  - start: service
  - stop_consumer: { name: old }
  - towpath: { run: "operations --json", within_s: 60, json: { operations: [{ steps: { $contains: { group: ranker, text: { $contains: "0 members on target, 0 left on legacy" } } } }] } }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - await_command: { name: armed }
  - towpath: { run: "status views --json", json: { groups: [{ record: { state: on_target, attempt: 1 } }] } }
  - towpath: { run: "evidence list views --json", says: ["was armed by", "wrong-day", "ticket-7 (armed as cutover-"] }
  # The dry run and the move.
  - shell: { run: "test $($TOWPATH evidence list views --json --service http://${service.http} | grep -o gates_evaluated | wc -l) = 2" }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load], renumbered: true, repeats: none, errors_max: 0 }
