claim: After the producer cutover, applications that restart follow their bootstrap name to a Kafka target and back, and lose no record.
tier: all
timeout_s: 600
name: [legacy, target]
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { kafka: { version: "3.9.1" } }
  service:
    serve:
      target: target
      config:
        clusters:
          legacy: { bootstrap: "${legacy.bootstrap}", client_bootstrap: "${name.bootstrap}" }
          target: { bootstrap: "${target.bootstrap}" }
steps:
  - topic: { on: legacy, name: views, partitions: 3 }
  - produce: { on: name, topic: views, as: before, background: true, rate: 10, records: { seed: 1, bytes_max: 200, now: true } }
  - start_applications: &start
      on: name
      topic: views
      instances: 1
      only: [java-4.4.0-range, confluent-kafka-2.16.2-range, franz-go-1.22.4-range, kafka-python-3.0.13-range, kafkajs]
  - await_applications: &consuming { on: name, more: 10, within_s: 120 }
  - shell: { run: "printf '  - { name: %s, pause_max: 60s }\\n' ${groups} >> plan.yaml" }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "status views", says: ["leads to legacy", "do not switch it"], within_s: 60 }
  - towpath: { run: "cutover views --producers" }
  - towpath: { run: "migrate views --detach" }
  - switch_name: target
  - towpath: { run: "status views", says: ["leads to target", "has not followed, and is still on legacy"], within_s: 60 }
  - finish: { load: before }
  - produce: { on: name, topic: views, as: switched, background: true, rate: 10, records: { seed: 2, bytes_max: 200, now: true } }
  # As a Deployment restarts: start one, and then stop one.
  - start_applications: *start
  - towpath: { run: "migrate views" }
  - stop_applications: name
  - await_applications: *consuming
  - towpath: { run: "rollback views --producers" }
  - switch_name: legacy
  - towpath: { run: "status views", says: ["leads to legacy", "has not followed, and is still on target"], within_s: 60 }
  - finish: { load: switched }
  - produce: { on: name, topic: views, as: back, background: true, rate: 10, records: { seed: 3, bytes_max: 200, now: true } }
  - towpath: { run: "rollback views --when-ready", as: rollback }
  - start_applications: *start
  - await_command: { name: rollback, within_s: 120 }
  - stop_applications: name
  - await_applications: *consuming
  - finish: { load: back }
  - expect_applications: { load: before, repeats_max: 0 }
  - expect_applications: { load: switched, repeats_max: 0 }
  - expect_applications: { load: back, repeats_max: 0 }
