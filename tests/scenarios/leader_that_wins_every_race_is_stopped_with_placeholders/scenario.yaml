claim: Eager applications whose leader is always faster than the rebalance trigger stop in order, and see no error.
tier: all
# In any rebalance, franz-go does not commit the poll that the application is processing. This cutover has five rebalances.
matrix: { "library repeats": [franz-go-1.22.4 5, java-4.4.0 0, sarama-1.62.0 0, kafka-python-3.0.13 0, aiokafka-0.15.0 0] }
timeout_s: 300
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - stop: service
  - environment: { of: service, set: { TOWPATH_FAILPOINT: "holder:before:second-join+3600" } }
  - start: service
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 200, now: true } }
  - start_applications: { on: legacy, topic: views, instances: 1, only: &eager ["${library}-r", "${library}-sticky"] }
  - await_applications: { on: legacy, more: 5, within_s: 120 }
  - shell: { run: "printf '  - { name: %s, pause_max: 30s }\\n' ${groups} >> plan.yaml" }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - start_applications: { on: target, topic: views, instances: 1, only: *eager }
  - towpath: { run: "cutover views --dry-run", within_s: 120 }
  - shell: { run: "$TOWPATH cutover views --service http://${service.http} > said 2>&1; cat said; grep -q 'cutover done' said && ! grep 'had to' said", says: ["resumed consuming"] }
  - await_applications: { on: target, more: 5, within_s: 60 }
  - finish: { load: load }
  - expect_applications:
      load: load
      repeats_max: ${repeats}
