claim: A source that demands sequence number 0 from a new producer ID accepts running producers after each rollback and each kill of the broker, and stores each record once.
tier: all
matrix: { "source brokers killed": ["1.1.1 1 target", "2.3.1 3 target/2"] }
timeout_s: 400
nodes:
  legacy: { kafka: { version: "${source}" } }
  target: { broker: { brokers: "${brokers}", config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "declared a broker down", why: a broker is killed }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - topic: { on: legacy, name: orders, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: views, client: "java-${source}", background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: orders, as: orders, background: true, rate: 50, transactions: { size: 7, ends: [commit, abort, commit] }, records: { seed: 2, bytes_max: 200, now: true } }
  - repeat:
      times: 2
      steps:
        - for_each:
            name: move
            in: ["cutover views --producers --accept-direct", "rollback views --producers"]
            steps:
              - await_acked: { load: views, more: 50 }
              - await_acked: { load: orders, more: 30 }
              - towpath: { run: "${move} --dry-run", within_s: 60 }
              - towpath: { run: "${move}" }
        - await_acked: { load: orders, more: 30 }
        - kill: ${killed}
        - start: ${killed}
  - await_acked: { load: views, more: 50 }
  - await_acked: { load: orders, more: 30 }
  - finish: { load: views }
  - finish: { load: orders }
  - await_ends: { on: target, reach: legacy, topics: [views, orders] }
  - expect_topic: { on: legacy, topic: views, holds: [views] }
  - expect_topic: { on: legacy, topic: orders, holds: [orders], copied: [orders] }
  - towpath: { run: "diff views" }
