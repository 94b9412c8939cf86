claim: A family leaves the bundled broker for a Kafka cluster without a stop; producers change clusters when they like, there and back, and both sides have every record once.
tier: full
timeout_s: 480
nodes:
  legacy: { broker: {} }
  target: { kafka: { version: "3.9.1" } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 1000 } } } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: late, background: true, rate: 200, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, client: java }
  - await_consumer: { name: s1, assigned: 2, received: 20 }
  - await_consumer: { name: s2, assigned: 2, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: t1, group: ranker }
  - consume: { on: target, topics: [views], as: t2, group: ranker, client: java }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 2 }] } }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: t1, assigned: 2, more: 10 }
  - await_consumer: { name: t2, assigned: 2, more: 10 }
  - towpath: { run: "rollback views --dry-run", within_s: 90 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s1, assigned: 2, more: 10 }
  - await_consumer: { name: s2, assigned: 2, more: 10 }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: t1, assigned: 2, more: 10 }
  - await_consumer: { name: t2, assigned: 2, more: 10 }
  - towpath: { run: "cutover views --producers", says: ["point the producers' bootstrap.servers at the target"] }
  - produce: { on: target, topic: views, as: early, background: true, rate: 200, transactions: { size: 20, ends: [commit, abort, commit] }, records: { seed: 2, bytes_max: 500, now: true } }
  - await_acked: { load: early, more: 300 }
  - kill: service
  - start: service
  - towpath: { run: "rollback views --producers --dry-run", within_s: 30 }
  - towpath: { run: "rollback views --producers" }
  - await_acked: { load: early, more: 300 }
  - towpath: { run: "cutover views --producers" }
  - await_acked: { load: early, more: 300 }
  - finish: { load: late }
  - finish: { load: early }
  - expect_delivered: { consumers: &members [s1, s2, t1, t2], loads: [late, early], renumbered: true, repeats: none, errors_max: 0 }
  - produce: { on: target, topic: views, as: last, background: true, rate: 200, records: { seed: 3, bytes_max: 500, now: true } }
  - await_consumer: { name: t1, more: 100 }
  - towpath: { run: "rollback views --dry-run", within_s: 90 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: s1, assigned: 2, more: 10 }
  - await_consumer: { name: s2, assigned: 2, more: 10 }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: t1, assigned: 2, more: 10 }
  - await_consumer: { name: t2, assigned: 2, more: 10 }
  - finish: { load: last }
  - expect_delivered: { consumers: *members, loads: &all [late, early, last], renumbered: true, repeats: none, errors_max: 0 }
  - towpath: { run: "diff views --anew" }
  - expect_topic: { on: target, topic: views, holds: *all, copied: [late] }
  - expect_topic: { on: legacy, topic: views, holds: *all, copied: [early, last] }
  # An owner who is still at the source adds a partition there.
  - alter_topic: { on: legacy, name: views, partitions: 5 }
  - produce: { on: legacy, topic: views, as: added, records: { seed: 4, count: 10, partition: 4, now: true } }
  - towpath: { run: "offsets translate views --topic views --partition 4 --offset 10 --reverse", within_s: 30 }
  - stop_consumer: { name: s1 }
  - stop_consumer: { name: s2 }
  - towpath: { run: "complete views --accept-no-stop --when-ready=3m", says: ["the migration has ended"] }
  - towpath: { run: "evidence export views --output views.evidence" }
  - towpath: { run: "evidence verify views.evidence" }
