claim: The ACLs of --apply and --deny take a family to its completion on old and new Kafka, and --apply closes no resource of a cluster that is open by default.
tier: all
matrix:
  "source authorizer open wildcards":
    - 1.1.1 kafka.security.auth.SimpleAclAuthorizer false 3
    - 2.8.2 kafka.security.authorizer.AclAuthorizer true 0
timeout_s: 400
nodes:
  legacy:
    kafka:
      version: "${source}"
      properties:
        KafkaServer: 'org.apache.kafka.common.security.plain.PlainLoginModule required user_towpath="towpath-test";'
        sasl.enabled.mechanisms: PLAIN
        authorizer.class.name: ${authorizer}
        allow.everyone.if.no.acl.found: "${open}"
        super.users: "User:ANONYMOUS"
  target:
    broker:
      config:
        sources:
          legacy: &login
            bootstrap: "${legacy.sasl_plaintext}"
            security: { protocol: SASL_PLAINTEXT, sasl: { mechanism: PLAIN, username: towpath, password: "file:${dir}/password" } }
  service: { serve: { target: target, config: { clusters: { target: { bootstrap: "${target.bootstrap}" }, legacy: *login } } } }
declared:
  - { contains: "direct writes on the source", why: a forgotten producer writes there }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - tool: { on: legacy, tool: acls, version: "3.9.1", arguments: "--add --allow-principal User:shop --operation Write --topic views --transactional-id till" }
  - shell: { run: "echo bootstrap.servers=${legacy.bootstrap} > admin.properties" }
  - shell: { run: "echo '$TOWPATH plan permissions plan.yaml --config service/service.yaml --source-admin admin.properties --service http://${service.http} --apply $1' > apply" }
  - shell: { run: "sh apply --dry-run | tee commands; test $(grep -cF \"'*'\" commands) = ${wildcards}" }
  - shell: { run: "sh apply", says: ["created"] }
  - shell: { run: "sh apply", says: ["no ACL is missing"] }
  - towpath: { run: "link plan.yaml --accept open-target" }
  - produce: { on: target, topic: views, as: forwarded, records: { seed: 1, count: 100, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "cutover views --dry-run", within_s: 60 }
  - towpath: { run: "cutover views" }
  - stop_consumer: { name: old }
  - towpath: { run: "cutover views --producers" }
  - produce: { on: legacy, topic: views, as: forgotten, records: { seed: 3, count: 1, bytes_max: 200, now: true } }
  - towpath: { run: "strays copy views" }
  - shell: { run: "sh apply --deny", exit: 3, says: ["may still write to the source"] }
  - shell: { run: "sh apply '--deny --dry-run'", within_s: 120 }
  - shell: { run: "sh apply --deny", says: ["DENY Write"] }
  - produce: { on: target, topic: views, as: moved, records: { seed: 2, count: 100, bytes_max: 200, now: true } }
  - towpath: { run: "complete views --when-ready=1m" }
  - expect_topic: { on: legacy, topic: views, holds: [forwarded, forgotten, moved] }
