claim: A family that has been migrated to the bundled broker is migrated back to Apache Kafka from the same folder. Its group receives every record once, and each migration has its own evidence.
tier: full
timeout_s: 500
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  # The services run with the configurations that `discover` writes, at the address of this node.
  - stop: service
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: first, records: { count: 300, seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, assigned: 2, received: 300 }
  - towpath: { run: "discover legacy --bootstrap ${legacy.bootstrap} --target-bootstrap ${target.bootstrap} --sample 1ms --plans plans" }
  - shell: { run: "bash serve.sh plans ${service.http}", as: first_service }
  - towpath: { run: "migrate plans/views.yaml --until linked" }
  - consume: { on: target, topics: [views], as: bundled, group: ranker }
  - stop_consumer: { name: old }
  - towpath: { run: "migrate views --until consumers" }
  - towpath: { run: "cutover views --producers --accept direct-writers --when-ready=1m" }
  - towpath: { run: "complete views --accept no-stop --when-ready=1m" }
  - produce: { on: target, topic: views, as: second, records: { count: 200, seed: 2, bytes_max: 200, now: true } }
  - await_consumer: { name: bundled, assigned: 2, received: 200 }

  - towpath: { run: "discover --bootstrap ${target.bootstrap} --target-bootstrap ${legacy.bootstrap} --sample 1ms --plans back" }
  - shell: { run: "kill $(cat service.pid)" }
  - await_command: { name: first_service }
  - shell: { run: "bash serve.sh back ${service.http}", as: second_service }
  - towpath: { run: "migrate back/views.yaml --until linked", exit: 1, says: ["already exists on the target"] }
  - delete_topic: { on: legacy, topic: views }
  - towpath: { run: "migrate back/views.yaml --until linked" }
  - consume: { on: legacy, topics: [views], as: returned, group: ranker }
  - towpath: { run: "migrate back/views.yaml" }
  - stop_consumer: { name: bundled }
  - produce: { on: legacy, topic: views, as: third, records: { count: 100, seed: 3, bytes_max: 200, now: true } }
  - expect_delivered: { consumers: [old, bundled, returned], loads: [first, second, third], renumbered: true, repeats: none }
  - towpath: { run: "complete views --accept no-stop --accept strays --when-ready=1m" }
  # Once the service notices that the source has stopped, the report cannot rule out late writes.
  - shell: { run: "$TOWPATH evidence report --service http://${service.http} --trust towpath-data/service/signing-key.pub.pem | tee report; grep -E 'views@1 +300 +0 ' report; grep -E 'views +600 +0 ' report" }
  - stop: target
  - towpath: { run: "migrate back/views.yaml", says: ["views is already completed"] }
  - shell: { run: "kill $(cat service.pid)" }
  - await_command: { name: second_service }
