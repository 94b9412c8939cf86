claim: A rolling restart of three brokers fails no send of a Java or librdkafka producer, and no group of either protocol rebalances.
tier: full
nodes:
  target: { broker: { brokers: 3 } }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - produce: { on: target, topic: views, as: java, client: java, background: true, rate: 50, records: { seed: 1, bytes_max: 500 } }
  - produce: { on: target, topic: views, as: rdkafka, background: true, rate: 50, records: { seed: 2, bytes_max: 500 } }
  - produce: { on: target, topic: views, as: transactions, client: java, background: true, rate: 50, transactions: { size: 10, ends: [commit, commit, abort] }, records: { seed: 3, bytes_max: 500 } }
  # A classic member with an eager assignor reports an assignment after every rebalance.
  - consume: { on: target, topics: [views], as: by_java, group: by_java, client: java }
  - consume: { on: target, topics: [views], as: by_rdkafka, group: by_rdkafka, commit: auto }
  - consume: { on: target, topics: [views], as: by_kip_848, group: by_kip_848, commit: auto, protocol: consumer }
  - &progress
    repeat:
      times: 1
      steps:
        - await_acked: { load: java, more: 20 }
        - await_acked: { load: rdkafka, more: 20 }
        - await_acked: { load: transactions, more: 20 }
        - await_consumer: { name: by_java, more: 20, assigned: 6, assignments_max: 1 }
        - await_consumer: { name: by_rdkafka, more: 20, assigned: 6, assignments_max: 1 }
        - await_consumer: { name: by_kip_848, more: 20, assigned: 6, assignments_max: 1 }
  - for_each:
      name: id
      in: ["1", "2", "3"]
      steps:
        - stop: "target/${id}"
        - *progress
        - start: "target/${id}"
        - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
  - *progress
  - finish: { load: java }
  - finish: { load: rdkafka }
  - finish: { load: transactions }
  - expect_topic: { on: target, topic: views, holds: &loads [java, rdkafka, transactions] }
  - expect_delivered: { consumers: [by_java], loads: *loads, repeats: none, errors_max: 0 }
  - expect_delivered: { consumers: [by_rdkafka], loads: *loads, repeats: none }
  - expect_delivered: { consumers: [by_kip_848], loads: *loads, repeats: none }
