claim: On a cluster without static membership, groups stop in order or at once, or are fenced, and a restarted service finds its members again.
tier: full
matrix: { "source protocol java": [0.11.0.3 0.11.0 java-0.11.0.3] }
matrix_all: { "source protocol java": [0.11.0.3 0.11.0 java-0.11.0.3, 2.0.1 2.0 java-2.0.1, 2.3.1 2.3 java-2.3.1, 2.6.3 2.0 java-2.6.3] }
timeout_s: 300
nodes:
  legacy: { kafka: { version: "${source}", properties: { inter.broker.protocol.version: "${protocol}", log.message.format.version: "${protocol}" } } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 300, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, assignor: range, client: "${java}" }
  - consume: { on: legacy, topics: [views], as: m1, group: mailer, assignor: roundrobin }
  - consume: { on: legacy, topics: [views], as: a1, group: audit, commit: auto }
  - consume: { on: legacy, topics: [views], as: b1, group: batch }
  - await_consumer: { name: s1, received: 5 }
  - consume: { on: legacy, topics: [views], as: s2, group: ranker, assignor: range }
  - await_consumer: { name: s2, assigned: 2, received: 5 }
  - await_consumer: { name: b1, received: 5 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - stop_consumer: { name: b1 }
  - consume: { on: target, topics: [views], as: t1, group: ranker, assignor: range }
  # The service dies while its placeholders have all partitions.
  - kill: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "holder:before:evict" } }
  - start: service
  - shell: { run: "$TOWPATH cutover views --group ranker --accept members-ready --service http://${service.http} || true", as: killed }
  - await_exit: { node: service }
  - environment: { of: service }
  - start: service
  - await_command: { name: killed }
  - await_consumer: { name: s1, assigned: 2, more: 10 }
  - towpath: { run: "cutover views --group ranker --partitions 2 --accept members-ready --json", json: { outcome: { moves: [{ evicted: [], redelivery: { basis: in_order } }] } } }
  - await_consumer: { name: s1, assigned: 1, more: 10 }
  - towpath: { run: "cutover views --accept members-ready" }
  - kill: service
  - start: service
  - await_consumer: { name: t1, assigned: 4, more: 50 }
  - expect_quiet: { consumer: s1, for_ms: 1000 }
  - towpath: { run: "rollback views" }
  - consume: { on: legacy, topics: [views], as: b2, group: batch }
  - await_consumer: { name: s1, assigned: 2, more: 20 }
  - finish: { load: load }
  - expect_delivered: { consumers: [s1, s2, t1], loads: [load], repeats: none, errors_max: 0 }
  - expect_delivered: { consumers: [m1], loads: [load], repeats: none, errors_max: 0 }
  - expect_delivered: { consumers: [b1, b2], loads: [load], repeats: none, errors_max: 0 }
  - expect_delivered: { consumers: [a1], loads: [load], repeats: any }
