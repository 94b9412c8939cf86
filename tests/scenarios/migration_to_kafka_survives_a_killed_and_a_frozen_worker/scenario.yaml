claim: Workers copy a family from Apache Kafka to another Kafka cluster and back; although they are killed and frozen under load, no record is lost or repeated.
tier: full
timeout_s: 600
nodes:
  legacy: { kafka: { version: "4.4.0" } }
  target: { kafka: { version: "4.1.1" } }
  service: { serve: { target: target, workers: 3 } }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: legacy, topic: views, as: first, background: true, rate: 300, records: { seed: 1, bytes_max: 500, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, assigned: 6, received: 100 }
  # The workers have all partitions. A worker that joins again counts its bytes from 0.
  - towpath: &three_workers_copy
      run: "status --json"
      within_s: 90
      json:
        workers:
          - { partitions: 2, written_bytes: { $at_least: 50000 } }
          - { partitions: 2, written_bytes: { $at_least: 50000 } }
          - { partitions: 2, written_bytes: { $at_least: 50000 } }
  - kill: service-worker-1
  - pause: service-worker-2
  - towpath: { run: "status --json", within_s: 60, json: { workers: [{ name: service-worker-3, partitions: 6 }] } }
  - towpath: { run: "diff views" }
  - resume: service-worker-2
  - start: service-worker-1
  - towpath: *three_workers_copy
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: new, assigned: 6, more: 100 }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: target, topic: views, as: second, background: true, rate: 300, transactions: { size: 20, ends: [commit, abort, commit] }, records: { seed: 2, bytes_max: 500, now: true } }
  - await_acked: { load: second, more: 300 }
  - kill: service-worker-3
  - pause: service-worker-1
  - towpath: { run: "status --json", within_s: 60, json: { workers: [{ name: service-worker-2, partitions: 6 }] } }
  - await_acked: { load: second, more: 600 }
  - resume: service-worker-1
  - start: service-worker-3
  - towpath: *three_workers_copy
  - finish: { load: first }
  - finish: { load: second }
  - expect_delivered: { consumers: [old, new], loads: [first, second], renumbered: true, repeats: none, errors_max: 0 }
  - towpath: { run: "diff views --anew" }
  - expect_topic: { on: target, topic: views, holds: [first, second], copied: [first] }
  - expect_topic: { on: legacy, topic: views, holds: [first, second], copied: [second] }
  - stop_consumer: { name: old }
  - towpath: { run: "complete views --accept no-stop --when-ready=3m", says: ["the migration has ended"] }
  - towpath: { run: "evidence export views --output views.evidence" }
  - towpath: { run: "evidence verify views.evidence" }
