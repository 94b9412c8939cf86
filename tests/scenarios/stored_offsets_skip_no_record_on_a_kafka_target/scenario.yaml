claim: With the plan that discover proposes, a librdkafka consumer that seeks to offsets from its own table skips no record on a Kafka target, in a topic whose first records have expired and in a heavily compacted one, and receives no filler.
tier: full
needs: [kcat]
timeout_s: 400
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { kafka: { version: "4.1.1" } }
  service: { serve: { target: target } }
steps:
  # Each value is the record's offset on the source.
  - topic: { on: legacy, name: views, partitions: 1 }
  - shell: { run: "seq 0 2999 | kcat -b ${legacy.bootstrap} -Pt views" }
  - delete_records: { on: legacy, topic: views, partition: 0, before: 1000 }
  # With a maximum lag, the target would begin a segment with the filling's first marker, and keep that segment active.
  - topic: { on: legacy, name: profiles, partitions: 1, configs: { cleanup.policy: compact, segment.ms: "1", min.cleanable.dirty.ratio: "0.01", max.compaction.lag.ms: "604800000" } }
  - shell: { run: "seq 0 299999 | awk '{ print ($1 % 7 ? $1 % 500 : \"once-\" $1) \":\" $1 }' | kcat -b ${legacy.bootstrap} -Pt profiles -K: -z lz4" }
  - shell: { run: "seq 300000 300099 | sed 's/.*/head-&:&/' | kcat -b ${legacy.bootstrap} -Pt profiles -K:" }
  - shell: { run: "test $(kcat -b ${legacy.bootstrap} -Ceqt profiles | wc -l) -lt 44000", within_s: 90 }
  - towpath: { run: "discover legacy --bootstrap ${legacy.bootstrap} --target-bootstrap ${target.bootstrap} --sample 1ms --plans plans" }
  - towpath: { run: "link plans/views.yaml plans/profiles.yaml" }
  - towpath: { run: "status views --json", within_s: 90, json: { offsets: { state: identical } } }
  - towpath: { run: "status profiles", within_s: 120, says: ["compacted history of profiles"] }
  - shell: { run: "bash seek.sh ${legacy.bootstrap} ${target.bootstrap} views same 1000 2027" }
  - shell: { run: "bash seek.sh ${legacy.bootstrap} ${target.bootstrap} profiles same 300000 300050" }
  - shell: { run: "bash seek.sh ${legacy.bootstrap} ${target.bootstrap} profiles repeats 0 150000 299000" }
  - towpath: { run: "diff profiles" }
  - shell: { run: "! bin/kafka-configs.sh --bootstrap-server ${target.bootstrap} --describe --topic profiles | grep segment.ms" }
