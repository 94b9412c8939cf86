claim: A group whose committed offsets are below the log start, or that has none, moves to the target and back, and its consumers read what they would have read at the source.
tier: full
timeout_s: 180
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  # The log start of 0 and 1 is past the committed offset, and 1 is empty; 2 has old records and no committed offset; 3 has neither.
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: "old0", records: { count: 100, seed: 1, partition: 0, now: true, bytes_max: 500 } }
  - produce: { on: legacy, topic: views, as: "old1", records: { count: 100, seed: 1, partition: 1, now: true, bytes_max: 500 } }
  - produce: { on: legacy, topic: views, as: "old2", records: { count: 100, seed: 1, partition: 2, now: true, bytes_max: 500 } }
  - tool: { on: legacy, tool: consumer-groups, arguments: "--group ranker --topic views:0 --reset-offsets --to-offset 20 --execute" }
  - tool: { on: legacy, tool: consumer-groups, arguments: "--group ranker --topic views:1 --reset-offsets --to-offset 30 --execute" }
  - delete_records: { on: legacy, topic: views, partition: 0, before: 50 }
  - delete_records: { on: legacy, topic: views, partition: 1, before: 100 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "cutover views --dry-run", exit: 3, within_s: 60, says: ["views-2 (100 records)", "latest would skip them", "uncommitted: earliest"] }
  - towpath: { run: "link latest.yaml" }
  - towpath: { run: "cutover views --dry-run --json", within_s: 60, says: ["views-0: offsets 20 to 49 were deleted before the move, and the group had not consumed them"] }
  - towpath: { run: "cutover views" }
  - expect_offsets: { on: target, group: ranker, topic: views, offsets: [20, 100, 100, 0] }
  # A rollback removes the offset that skips old records, and keeps that of the empty partition.
  - towpath: { run: "rollback views" }
  - expect_offsets: { on: legacy, group: ranker, topic: views, offsets: [20, 100, -1, 0] }
  - towpath: { run: "cutover views" }
  - consume: { on: target, topics: [views], as: there, group: ranker, from: latest }
  - await_consumer: { name: there, assigned: 4 }
  - produce: { on: legacy, topic: views, as: "new1", records: { count: 10, seed: 2, partition: 1, now: true, bytes_max: 500 } }
  - produce: { on: legacy, topic: views, as: "new2", records: { count: 10, seed: 2, partition: 2, now: true, bytes_max: 500 } }
  - expect_delivered: { consumers: [there], loads: [new1, new2], repeats: none }
  - stop_consumer: { name: there }
  - towpath: { run: "rollback views" }
  - expect_offsets: { on: legacy, group: ranker, topic: views, offsets: [20, 110, 110, 0] }
  - consume: { on: legacy, topics: [views], as: again, group: ranker, from: earliest }
  - await_consumer: { name: again, received: 50 }
