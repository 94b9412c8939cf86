claim: After the service's password on the source is rotated, the alarm names the moved group, and the new password in the properties file ends it without a restart.
tier: full
timeout_s: 300
nodes:
  legacy:
    kafka:
      version: "3.9.1"
      properties:
        KafkaServer: "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        sasl.enabled.mechanisms: SCRAM-SHA-256
        listener.security.protocol.map: "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT"
  target: { broker: {} }
  service:
    serve:
      target: target
      config:
        limits: { topic_check_ms: 500 }
        clusters:
          legacy: { bootstrap: "${legacy.sasl_plaintext}", properties: "${dir}/client.properties" }
          target: { bootstrap: "${target.bootstrap}" }
declared:
  - { contains: "has rejected the login of the linking service", why: the scenario rotates the password }
steps:
  - tool: { on: legacy, tool: configs, version: "3.9.1", arguments: "--alter --entity-type users --entity-name towpath --add-config SCRAM-SHA-256=[password=before-rotation]" }
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: first, records: { seed: 1, count: 100, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - stop_consumer: { name: old }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - tool: { on: legacy, tool: configs, version: "3.9.1", arguments: "--alter --entity-type users --entity-name towpath --add-config SCRAM-SHA-256=[password=after-rotation]" }
  - towpath:
      run: "status views --json"
      within_s: 30
      json:
        outages: [{ cluster: legacy, is_login_rejected: true, families: [{ stopped: [], dependent: [ranker] }] }]
        alarm_details: { $contains: { kind: login_rejected, fix: { text: { $contains: reads that file for each new connection } } } }
  - metric: { of: service, name: towpath_linker_alarms, label: 'kind="login_rejected"', at_least: 1 }
  - towpath: { run: "doctor --config ${service.dir}/service.yaml", exit: 1, says: ["fix (cluster legacy, service login)"] }
  - shell: { run: "sed -i s/before-rotation/after-rotation/ client.properties" }
  - produce: { on: legacy, topic: views, as: later, records: { seed: 2, count: 100, bytes_max: 200, now: true } }
  - expect_delivered: { consumers: [old, new], loads: [first, later] }
  - towpath: { run: "status views --json", within_s: 30, json: { outages: [], alarms: [] } }
  - towpath: { run: "diff views" }
