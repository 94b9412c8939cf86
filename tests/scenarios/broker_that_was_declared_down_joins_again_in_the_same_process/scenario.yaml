claim: A broker whose partitions were taken over during a pause joins again without a restart, and no send fails.
tier: ci
nodes:
  target: { broker: { brokers: 3 } }
declared:
  - { contains: declared a broker down, why: broker 3 is paused }
  - { contains: recovering in the same process, why: broker 3 finds that it was declared down }
  - { contains: has taken over from this broker, why: broker 3 may first find the fence in its WAL }
steps:
  - topic: { on: target, name: views, partitions: 6 }
  - produce: { on: target, topic: views, as: load, background: true, rate: 50, records: { seed: 1, bytes_max: 500 } }
  - await_acked: { load: load, more: 20 }
  - pause: target/3
  - metric: { of: target/1, name: towpath_broker_cluster_brokers_up, at_least: 2, at_most: 2 }
  - metric: { of: target/1, name: towpath_broker_cluster_offline_partitions, at_most: 0 }
  - resume: target/3
  - metric: { of: target/1, name: towpath_broker_cluster_brokers_up, at_least: 3 }
  - page: { of: target/3, path: /readyz, within_s: 30 }
  - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
  - await_acked: { load: load, more: 20 }
  - finish: { load: load }
  - expect_topic: { on: target, topic: views, holds: [load] }
