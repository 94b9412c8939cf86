claim: A broker that is killed twenty times under load from an idempotent producer keeps every acknowledged record, once and in order.
tier: all   # the full tier kills the broker in tests/integration/stores
matrix: { wal: [disk, object] }
timeout_s: 300
nodes:
  target: { broker: { arguments: ["--wal", "${wal}"] } }
steps:
  - topic: { on: target, name: views, partitions: 4 }
  - produce:
      on: target
      topic: views
      as: load
      codec: lz4
      background: true
      rate: 4000
      records: { seed: 3 }
      properties: { reconnect.backoff.max.ms: 200 }
  - repeat:
      times: 20
      steps:
        - await_acked: { load: load, more: 500 }
        - kill: target
        - start: target
  - await_acked: { load: load, more: 500 }
  - finish: { load: load }
  - expect_topic: { on: target, topic: views, holds: [load], readers: [rdkafka, java] }
