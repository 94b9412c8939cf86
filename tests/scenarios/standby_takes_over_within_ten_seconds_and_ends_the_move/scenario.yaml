claim: A linking service that stands by takes over within 10 s when the active one is killed in the middle of a cutover or a rollback, and ends the move; nothing is lost, and no committed record is delivered again.
tier: full
matrix: { source: ["3.9.1"], "verb point reader": [cutover switch target] }
matrix_all: { "verb point reader": [cutover route_draining target, cutover switch target, rollback commit_at_source source] }
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  first: { serve: { target: target, config: { name: first } } }
  second: { serve: { target: target, config: { name: second }, standby: true } }
steps:
  - stop: second
  - kill: first
  - environment: { of: first, set: { TOWPATH_FAILPOINT: "${verb}:before:${point}" } }
  - start: first
  - start: second
  - page: { of: second, path: /readyz, status: 503, says: [standby, "linking service first (", "is active"] }
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker, go_on: true }
  - await_consumer: { name: source, received: 20 }
  - towpath: { run: "link plan.yaml --service http://${first.http}" }
  - towpath: { run: "diff views --service http://${first.http}" }
  - consume: { on: target, topics: [views], as: target, group: ranker, go_on: true }
  - shell: { run: "$TOWPATH cutover views --group ranker --accept members-ready --service http://${first.http} && $TOWPATH rollback views --group ranker --service http://${first.http} || true", as: killed }
  - await_exit: { node: first }
  - page: { of: second, path: /readyz, within_s: 10 }
  # By itself: it undoes a move that had not reached its record, and completes one that had.
  - towpath: { run: "status views --json --service http://${second.http}", within_s: 30, json: { groups: [{ record: { verb: null, last: { verb: "${verb}" } } }] } }
  - towpath: { run: "${verb} views --group ranker --accept members-ready --service http://${second.http}" }
  - await_consumer: { name: "${reader}", more: 10 }
  - await_command: { name: killed }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: uncommitted, evicted: [source, target] }
