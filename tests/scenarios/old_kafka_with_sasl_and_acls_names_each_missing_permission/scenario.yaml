claim: The service logs in to a Kafka that reports no permissions, finds those that it lacks before a move, denies direct writers, and changes one topic config without resetting the others.
tier: all
matrix: { source: ["0.11.0.3", "2.0.1"] }
timeout_s: 400
nodes:
  legacy:
    kafka:
      version: "${source}"
      properties:
        KafkaServer: 'org.apache.kafka.common.security.plain.PlainLoginModule required user_towpath="towpath-test";'
        sasl.enabled.mechanisms: PLAIN
        authorizer.class.name: kafka.security.auth.SimpleAclAuthorizer
        super.users: "User:ANONYMOUS"
  target:
    broker:
      config:
        sources:
          legacy: &login
            bootstrap: "${legacy.sasl_plaintext}"
            security: { protocol: SASL_PLAINTEXT, sasl: { mechanism: PLAIN, username: towpath, password: "file:${dir}/password" } }
  service:
    serve:
      target: target
      config:
        limits: { topic_check_ms: 500 }
        clusters:
          target: { bootstrap: "${target.bootstrap}" }
          legacy: *login
declared:
  - { contains: "lacks IdempotentWrite", why: the family is linked before this permission is granted }
steps:
  - topic: { on: legacy, name: views, partitions: 2, configs: { segment.ms: "7200000", retention.ms: "86400000" } }
  - produce: { on: legacy, topic: views, as: before, records: { seed: 1, count: 100, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - shell:
      run: "echo wrong > wrong; sed 's|/password|/wrong|' ${service.dir}/service.yaml > wrong.yaml; $TOWPATH doctor --config wrong.yaml"
      exit: 1
      says: ["rejected the PLAIN authentication"]
  - tool: { on: legacy, tool: acls, version: "3.9.1", arguments: "--add --allow-principal User:towpath --operation Describe --topic views --group ranker --cluster" }
  - towpath: { run: "doctor --config ${service.dir}/service.yaml --plan plan.yaml --json", exit: 1, says: ["--operation DescribeConfigs --operation Read --topic 'views'", "--operation Read --group 'ranker'", "__consumer_offsets", "(write back)", "(forward the records of idempotent producers)"] }
  - tool: { on: legacy, tool: acls, version: "3.9.1", arguments: "--add --allow-principal User:towpath --operation Read --topic views --topic __consumer_offsets --group ranker" }
  - tool: { on: legacy, tool: acls, version: "3.9.1", arguments: "--add --allow-principal User:towpath --operation DescribeConfigs --operation AlterConfigs --operation Alter --topic views --cluster" }
  - towpath: { run: "link plan.yaml --accept open-target" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --accept members-ready" }
  - towpath: { run: "cutover views --producers --accept-direct", exit: 3, says: ["--operation Write --topic 'views'", "--operation IdempotentWrite --cluster", "1 not checked"] }
  - tool: { on: legacy, tool: acls, version: "3.9.1", arguments: "--add --allow-principal User:towpath --allow-principal User:shop --producer --idempotent --topic views" }
  - towpath: { run: "cutover views --producers --deny-direct", says: ["User:shop loses Write on views"] }
  - alter_topic: { on: target, name: views, configs: { retention.ms: "172800000" } }
  - produce: { on: target, topic: views, as: moved, records: { seed: 2, count: 100, bytes_max: 200, now: true } }
  - tool: { on: legacy, tool: acls, version: "3.9.1", arguments: "--list", says: ["principal=User:shop, host=*, operation=WRITE, permissionType=DENY"] }
  - towpath: { run: "discover --bootstrap ${legacy.bootstrap} --sample 1ms --json", within_s: 60, says: ["172800000"] }
  - tool: { on: legacy, tool: topics, version: "3.9.1", arguments: "--describe --topic views", says: ["retention.ms=172800000", "segment.ms=7200000"] }
  - towpath: { run: "rollback views --producers" }
  - tool: { on: legacy, tool: acls, version: "3.9.1", arguments: "--list", lacks: ["DENY"] }
  - expect_topic: { on: legacy, topic: views, holds: [before, moved] }
