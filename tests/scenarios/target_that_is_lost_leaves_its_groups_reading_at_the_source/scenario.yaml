claim: When the target and its store are gone, the held consumers at the source read on within 10 seconds; nothing is lost, and nothing comes twice but what was announced. The target comes back, and the group moves there again.
tier: full
matrix: { source: ["3.9.1"] }
matrix_all: { source: ["3.9.1", "4.1.1"] }
timeout_s: 300
declared:
  - { contains: "target has been unreachable since", why: the scenario kills it }
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 200, records: { seed: 1, bytes_max: 2000 } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker }
  - consume: { on: target, topics: [views], as: t2, group: ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: t1, assigned: 2, more: 50 }
  - await_consumer: { name: t2, assigned: 2, more: 50 }
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ source_members: 2 }] } }
  - towpath: { run: "rollback views --target-lost --target-is-stopped", exit: 1, says: ["target is reachable", "towpath rollback views"] }
  # Its consumers are gone with it, and a folder that is no folder is a store that does not answer.
  - kill: target
  - stop_consumer: { name: t1, kill: true }
  - stop_consumer: { name: t2, kill: true }
  - shell: { run: "mv ${target.dir}/data/store ${target.dir}/data/away && touch ${target.dir}/data/store" }
  - towpath: { run: "rollback views --target-lost", exit: 2, says: ["--target-is-stopped"] }
  - towpath: { run: "rollback views --target-lost --dry-run", says: ["ranker"] }
  - shell: { run: "$TOWPATH rollback views --target-lost --target-is-stopped --reason fire --json --service http://${service.http} > lost.json" , as: lost }
  - await_consumer: { name: s1, assigned: 2, more: 20, within_s: 10 }
  - await_consumer: { name: s2, assigned: 2, more: 20, within_s: 10 }
  - await_command: { name: lost }
  - shell: { run: "cat lost.json", json: { exit_code: 0, outcome: { moves: [{ group: ranker, result: moved, state: source_only, source_members: 2 }] } } }
  - towpath: { run: "rollback views --target-lost --target-is-stopped --json", json: { exit_code: 0, outcome: { moves: [{ result: nothing_to_do }] } } }
  - shell: { run: "rm ${target.dir}/data/store && mv ${target.dir}/data/away ${target.dir}/data/store" }
  - towpath: { run: "cutover views --group ranker", exit: 1, says: ["has consumed on the source since target was lost"] }
  - start: target
  - towpath: { run: "status views --json", within_s: 30, json: { groups: [{ record: { state: on_source } }] } }
  - consume: { on: target, topics: [views], as: t3, group: ranker }
  - consume: { on: target, topics: [views], as: t4, group: ranker }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 2, source_members: 2 }] } }
  - towpath: { run: "cutover views --group ranker --json", json: { exit_code: 0 } }
  - await_consumer: { name: t3, assigned: 2, more: 50 }
  - await_consumer: { name: t4, assigned: 2, more: 50 }
  - await_consumer: { name: s1, assigned: 0 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1, t2, t3, t4], loads: [load], repeats: any, repeats_within: lost.json }
  - shell: { run: "$TOWPATH evidence list views --service http://${service.http}", says: ["fire"] }
