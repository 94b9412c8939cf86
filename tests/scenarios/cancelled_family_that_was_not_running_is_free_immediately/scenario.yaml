claim: Cancelling a family that cannot start releases its ownership, so that another service need not wait for the lease.
tier: all
nodes:
  legacy: { broker: {} }
  target: { broker: {} }
  east: { serve: { target: target, config: { name: east, limits: { topic_check_ms: 30000 } } } }
  west: { serve: { target: target, config: { name: west, store: "file://${dir}/west-store" } } }
declared:
  - { contains: "legacy", why: the source is stopped }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - towpath: { run: "link plan.yaml --service http://${east.http}" }
  - stop: east
  - stop: legacy
  - start: east
  - towpath: { run: "cancel views --service http://${east.http}", says: ["the family is cancelled"] }
  - start: legacy
  - towpath: { run: "link plan.yaml --service http://${west.http}", within_s: 10 }
