claim: Applications follow their bootstrap name to the bundled broker and back without a lost record; franz-go and kafka-python restart for it, librdkafka producers restart at the switch back, and the other clients keep running.
tier: full
matrix:
  "libraries producer restarts":
    - java-4.4.0-range,confluent-kafka-2.16.2-range,kafkajs java 0
matrix_all:
  "libraries producer restarts":
    - java-4.4.0-range,confluent-kafka-2.16.2-range,kafkajs java 0
    - franz-go-1.22.4-range,kafka-python-3.0.13-range kafkajs 1
    - sarama-1.62.0-range,kafka-go-0.4.51-range java 0
timeout_s: 600
name: [legacy, target]
declared:
  - { contains: "redeployed instances stall", why: "the broker lists a member that has returned to the source until its session expires" }
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service:
    serve:
      target: target
      config:
        clusters:
          legacy: { bootstrap: "${legacy.bootstrap}", client_bootstrap: "${name.bootstrap}" }
          target: { bootstrap: "${target.bootstrap}" }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: name, topic: views, as: load, background: true, rate: 5, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: name, topic: views, as: other, client: "${producer}", background: true, rate: 5, records: { seed: 2, bytes_max: 200, now: true } }
  - start_applications: &start { on: name, topic: views, instances: 1, only: ["${libraries}"] }
  - await_applications: &consuming { on: name, more: 20, within_s: 120 }
  - shell: { run: "printf '  - { name: %s, redeploy: rolling, pause_max: 30s }\\n' ${groups} >> plan.yaml" }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - switch_name: target
  - towpath: { run: "status views", says: ["leads to target", "has not followed, and is still on legacy"], within_s: 60 }
  - repeat: &restart
      times: ${restarts}
      steps:
        - stop_applications: name
        - start_applications: *start
  - block_clients: legacy
  - await_acked: { load: load, more: 5 }
  - await_acked: { load: other, more: 5 }
  - await_applications: *consuming
  - towpath: { run: "status views --json", json: { name_switch: { leads_to: target, not_followed: [] } }, within_s: 60 }
  - towpath: { run: "cutover views --dry-run", within_s: 60 }
  - towpath: { run: "cutover views" }
  - await_applications: *consuming
  - towpath: { run: "rollback views" }
  - await_applications: *consuming
  # A librdkafka producer that keeps running can stall at the switch back, so the guide says to restart it.
  - finish: { load: load }
  - admit_clients: legacy
  - switch_name: legacy
  - produce: { on: name, topic: views, as: restarted, background: true, rate: 5, records: { seed: 3, bytes_max: 200, now: true } }
  - repeat: *restart
  - block_clients: target
  - await_acked: { load: restarted, more: 5 }
  - await_acked: { load: other, more: 5 }
  - await_applications: *consuming
  - finish: { load: restarted }
  - finish: { load: other }
  - expect_applications: &complete
      load: load
      # A blocked client cannot commit. The limit is the records of one commit interval, for both switches.
      repeats_max: 100
      tolerated:
        - { group: kafkajs, on: [name], contains: "Connection error", why: "the consumer crashes, and restarts itself from the name" }
        - { group: kafkajs, on: [name], contains: "No broker available", why: "the same crash, if the consumer finds all its connections closed" }
        - { group: kafka-go, on: [name], contains: "", why: "the reader returns the errors of its closed connections" }
        - { group: franz-go, on: [name], contains: UNKNOWN_TOPIC_ID, why: "the client may read the other cluster's metadata before its restart" }
  - expect_applications: { <<: *complete, load: other }
  - expect_applications: { <<: *complete, load: restarted }
