claim: A pending transactional commit on the target blocks a rollback before the group is stopped; that of another group blocks nothing, however long the log behind it is.
tier: ci
matrix: { "source target backlog": [towpath towpath 0] }
matrix_all: { "source target backlog": [towpath towpath 0, 2.3.1 3.9.1 4000] }
timeout_s: 300
needs: [python3]
nodes:
  legacy: { cluster: "${source}" }
  target: { cluster: "${target}" }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: wide, partitions: 100 }
  - produce: { on: legacy, topic: views, as: load, records: { seed: 1, count: 10, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker }
  - await_consumer: { name: s1, received: 10 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  # Java gives `rankfS` the hash code of `ranker`, so both groups share a partition of __consumer_offsets.
  - shell: { run: "python3 commit.py ${legacy.bootstrap} rankfS ${backlog}" }
  - towpath: { run: "cutover views --accept members-ready --dry-run" }
  - towpath: { run: "cutover views --accept members-ready" }
  - shell: { run: "python3 commit.py ${target.bootstrap} ranker 0" }
  - towpath: { run: "rollback views --dry-run --json", exit: 3, says: ["pending commit of the group's offsets on the target"] }
  # The gate's fix lets the move abort the transaction.
  - shell: { run: "sed -i 's/name: ranker/&, transactional_ids: [ranker-0]/' plan.yaml" }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "rollback views" }
  - produce: { on: legacy, topic: views, as: rest, records: { seed: 2, count: 10, bytes_max: 200, now: true } }
  - expect_delivered: { consumers: [s1], loads: [load, rest], repeats: none }
  # With its producer idle, nothing shows whether the application writes to `wide`. The plan has only keys of the first release.
  - towpath: { run: "cutover views --accept members-ready --dry-run --json", within_s: 20, exit: 4, says: ["may also write to wide"] }
