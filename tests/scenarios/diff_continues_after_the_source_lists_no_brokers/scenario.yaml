claim: The diff continues after the source has listed no brokers, as the last KRaft broker does while it shuts down.
tier: full
timeout_s: 240
nodes:
  legacy: { kafka: { version: "4.1.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the source is stopped }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: before, records: { seed: 1, count: 20, now: true } }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - kill: legacy
  - shell: { run: "python3 no_brokers.py ${legacy.bootstrap}" }
  - start: legacy
  - produce: { on: legacy, topic: views, as: after, records: { seed: 2, count: 20, now: true } }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - towpath: { run: "diff views", within_s: 100 }
  - shell: { run: "grep -q 'reconnecting the diff consumer' service/service.log" }
