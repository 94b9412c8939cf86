claim: With the plan that discover proposes and only the printed ACLs, records and transactions keep their offsets in both directions between Kafka clusters, although the target recompresses, the service crashes during the filling, and the source's log start advances meanwhile.
tier: full
matrix: { target: ["3.9.1"] }
matrix_all: { target: ["3.9.1", "4.1.1"] }
timeout_s: 480
nodes:
  legacy: { kafka: { version: "3.9.1", users: [towpath] } }
  target: { kafka: { version: "${target}", users: [towpath], properties: { compression.type: uncompressed } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1, configs: { max.message.bytes: "500000" } }
  - shell: { run: "seq 500000 | bin/kafka-console-producer.sh --bootstrap-server ${legacy.bootstrap} --topic views" }
  - delete_records: { on: legacy, topic: views, partition: 0, before: 400000 }
  - alter_topic: { on: legacy, name: views, partitions: 2 }
  - towpath: { run: "discover legacy --bootstrap ${legacy.bootstrap} --target-bootstrap ${target.bootstrap} --sample 1ms --plans plans", says: ["filling 400000 offsets"] }
  - produce: { on: legacy, topic: views, as: backlog, transactions: &mixed { size: 20, ends: [commit, abort, commit] }, records: { seed: 1, count: 300, bytes_max: 200, now: true } }
  - shell: { run: "echo bootstrap.servers=${legacy.bootstrap} > source.properties; echo bootstrap.servers=${target.bootstrap} > target.properties" }
  - shell: { run: "$TOWPATH plan permissions plans/views.yaml --config service/service.yaml --apply --source-admin source.properties --target-admin target.properties" }
  # No group reveals this consumer.
  - topic: { on: target, name: views, partitions: 2 }
  - consume: { on: target, topics: [views], as: early, client: java, assign: true, commit: none, isolation: read_committed, go_on: true }
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "filling:written" } }
  - start: service
  - shell: { run: "$TOWPATH link plans/views.yaml --service http://${service.http} || true" }
  - await_exit: { node: service }
  - delete_records: { on: legacy, topic: views, partition: 0, before: 500000 }
  - environment: { of: service }
  - start: service
  - towpath: { run: "status views --json", within_s: 90, json: { offsets: { state: identical, searches: { compared_partitions: 2, hidden_partitions: 0 } } } }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - expect_topic: { on: target, topic: views, holds: [backlog], isolation: read_committed }
  - expect_delivered: { consumers: [early], loads: [backlog], repeats: none }
  - stop_consumer: { name: early }
  # The first record begins a segment, so that the broker can delete the fillers' segment.
  - shell: { run: "find $(bin/kafka-configs.sh --bootstrap-server ${target.bootstrap} --describe --all --broker 1 | sed -n 's/^ *log.dirs=//p' | cut -d ' ' -f 1) -path '*/views-0/*.log'", says: ["00000000000000500000.log"] }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: legacy, topic: views, as: direct, transactions: *mixed, records: { seed: 2, count: 120, bytes_max: 200, now: true } }
  - await_ends: { on: target, reach: legacy, topics: [views] }
  - produce: { on: target, topic: views, as: moved, background: true, rate: 100, transactions: *mixed, records: { seed: 3, bytes_max: 200, now: true } }
  - await_acked: { load: moved, more: 200 }
  - kill: service
  - start: service
  - await_acked: { load: moved, more: 200 }
  - finish: { load: moved }
  - await_ends: { on: legacy, reach: target, topics: [views] }
  - expect_topic: { on: legacy, topic: views, holds: [backlog, direct, moved] }
  - expect_topic: { on: target, topic: views, holds: [backlog, direct, moved] }
  - towpath: { run: "diff views" }
  - towpath: { run: "status views", within_s: 10, says: ["offsets: identical"] }
  - towpath: { run: "evidence list views", says: ["filled and deleted 500"] }
