claim: Malformed, oversized, truncated and hostile frames at most close their own connection; a producer on another connection loses nothing.
tier: ci
needs: [python3]
nodes:
  target: { broker: {} }
declared:
  - { contains: "frame", why: the scenario sends invalid frames }
  - { contains: "request", why: the scenario sends invalid requests }
steps:
  - topic: { on: target, name: views, partitions: 2 }
  - produce: { on: target, topic: views, as: load, background: true, rate: 1000 }
  - await_acked: { load: load, more: 500 }
  - shell: { run: "python3 hostile.py ${target.bootstrap}", says: [sent] }
  - await_acked: { load: load, more: 500 }
  - finish: { load: load }
  - expect_topic: { on: target, topic: views, holds: [load] }
