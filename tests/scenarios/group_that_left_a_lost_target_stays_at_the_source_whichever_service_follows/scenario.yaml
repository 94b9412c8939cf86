claim: A service that is killed after it has let a group leave a lost target is followed by itself, or by one that knows nothing of it; neither holds the group at the source again.
tier: full
matrix: { disk: [kept, lost], source: ["3.9.1"] }
timeout_s: 240
declared:
  - { contains: "decided while the object store was unavailable", why: the first service could not write it to the journal }
  - { contains: "target has been unreachable since", why: the scenario kills it }
nodes:
  legacy: { kafka: { version: "${source}" } }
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
  - towpath: { run: "cutover views" }
  - await_consumer: { name: target, more: 20 }
  - kill: target
  - stop_consumer: { name: target, kill: true }
  - shell: { run: "mv ${target.dir}/data/store ${target.dir}/data/away && touch ${target.dir}/data/store" }
  - shell: { run: "$TOWPATH rollback views --target-lost --target-is-stopped --json --service http://${service.http} > lost.json" }
  - await_consumer: { name: source, assigned: 2, more: 20, within_s: 10 }
  - kill: service
  - shell: { run: "test -s ${service.dir}/data/undelivered-decisions.jsonl" }
  - shell: { run: "test ${disk} = kept || rm ${service.dir}/data/undelivered-decisions.jsonl" }
  - shell: { run: "rm ${target.dir}/data/store && mv ${target.dir}/data/away ${target.dir}/data/store" }
  - start: target
  - start: service
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ record: { state: on_source, fence: null }, source_members: 1 }] } }
  - shell: { run: "test ! -e ${service.dir}/data/undelivered-decisions.jsonl" }
  - await_consumer: { name: source, assigned: 2, more: 50 }
  - shell: { run: "! grep 'the fence on the source expired' ${service.dir}/service.log" }
  - finish: { load: load }
  - expect_delivered: { consumers: [source, target], loads: [load], repeats: any, repeats_within: lost.json }
