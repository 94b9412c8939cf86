claim: After a rolling restart, a front reads from a separate WAL store, a takeover recovers from it, and the status, the doctor and the audit know it.
tier: full
nodes:
  target: { broker: { brokers: 2, arguments: ["--rack=zone-${id}"] } }
  service: { serve: { target: target } }
declared:
  - { contains: declared a broker down, why: a broker is killed }
steps:
  - towpath: { run: "broker --listen 127.0.0.1:0 --wal-store file://${dir}/wal", exit: 1, says: [mount its file system] }
  - towpath: { run: "broker --listen 127.0.0.1:0 --store file://${dir}/a --wal-store file://${dir}/a/wal", exit: 1, says: [overlaps the main store] }
  - shell:
      run: |
        mkdir wal
        sed -i '1a "wal_store": "file://${dir}/wal",' ${target.dir}/*/broker.yaml
  - stop: target/1
  - start: target/1
  - stop: target/2
  - start: target/2
  - topic: { on: target, name: views, partitions: 4 }
  - await_leaders: { on: target, topic: views, brokers: [1, 2] }
  - produce: { on: target, topic: views, as: load, records: { count: 500, bytes_max: 300 } }
  - consume: { on: target, topics: [views], as: reader, group: ranker, properties: { client.id: ranker-towpath_zone_zone-2 } }
  - expect_delivered: { consumers: [reader], loads: [load], repeats: none, errors_max: 0 }
  - metric: { of: target/1, name: towpath_broker_zone_record_bytes_total, label: other, at_most: 0 }
  - towpath: { run: "broker status --bootstrap ${target.bootstrap}", says: ["/wal", "0 ms"] }
  - towpath: { run: "doctor --config ${service.dir}/service.yaml --json", says: ["the WAL store of 1, 2"] }
  - kill: target/1
  - await_leaders: { on: target, topic: views, brokers: [2] }
  - expect_topic: { on: target, topic: views, holds: [load] }
  - towpath: { run: "broker audit --store file://${target.dir}/data/store", says: [clean, identities of WAL stores] }
