claim: Service and target die in the middle of a move, and the service comes back alone. The group reads on at the source within 10 seconds, and nothing is lost.
tier: full
matrix: { point: ["cutover:before:switch", "rollback:before:commit_at_source"] }
matrix_all: { point: ["cutover:after:fence_source", "cutover:before:switch", "cutover:after:switch", "rollback:after:quiet_target", "rollback:before:commit_at_source", "rollback:after:commit_at_source", "rollback:after:route_source"] }
timeout_s: 240
declared:
  - { contains: "target has been unreachable since", why: the scenario kills it }
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - await_consumer: { name: source, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: target, group: ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  # Only a group that has moved can move back.
  - shell: { run: "verb=$(echo ${point} | cut -d: -f1); test $verb = cutover || $TOWPATH cutover views --service http://${service.http}" }
  - kill: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "${point}" } }
  - start: service
  - shell: { run: "verb=$(echo ${point} | cut -d: -f1); $TOWPATH $verb views --service http://${service.http} || true", as: killed }
  - await_exit: { node: service }
  - kill: target
  - stop_consumer: { name: target, kill: true }
  - environment: { of: service }
  - start: service
  - await_command: { name: killed }
  - shell: { run: "$TOWPATH rollback views --target-lost --target-is-stopped --json --service http://${service.http} > lost.json" }
  - await_consumer: { name: source, assigned: 2, more: 20, within_s: 10 }
  - start: target
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ record: { state: on_source, fence: null }, source_members: 1 }] } }
  - await_consumer: { name: source, assigned: 2, more: 50 }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: any, repeats_within: lost.json }
