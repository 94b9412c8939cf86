claim: A whole migration works through the profile of each managed service, and `complete` does not take ACLs as proof where access needs none.
tier: full
# `finding` is a word in the report of `doctor`.
matrix:
  "profile finding":
    - msk-iam IAM
    - event-hubs DescribeProducers
matrix_all:
  "profile finding":
    - msk-iam IAM
    - msk-serverless DescribeProducers
    - confluent-cloud User:sa-ID
    - confluent-platform binding
    - event-hubs DescribeProducers
    - event-hubs-transactions require_stable
    - hidden-authorizer authorizer
timeout_s: 400
nodes:
  legacy: { managed: "${profile}" }
  # Without an authorizer, the broker would forward nothing to a source that requires a login.
  target:
    broker:
      config:
        authorizer: acls
        super_users: ["User:ANONYMOUS"]
        link_principals: ["User:ANONYMOUS"]
        sources: { legacy: { properties: "${dir}/legacy.properties" } }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: direct, background: true, rate: 100, records: { seed: 1, bytes_max: 500 } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - towpath: { run: "doctor --config service/service.yaml --plan plan.yaml --json", says: ["${finding}"] }
  - towpath: { run: "discover --command-config legacy.properties --json", says: [ranker] }
  - towpath: { run: "link plan.yaml --accept open-target" }
  - finish: { load: direct }
  - produce: { on: target, topic: views, as: forwarded, background: true, rate: 100, records: { seed: 2, bytes_max: 500 } }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "status views --json", within_s: 60, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views" }
  - await_consumer: { name: new, more: 50 }
  - towpath: { run: "rollback views" }
  - await_consumer: { name: old, more: 50 }
  - towpath: { run: "cutover views" }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - towpath: { run: "cutover views --producers" }
  - await_consumer: { name: new, more: 50 }
  - stop_consumer: { name: old }
  # On Apache Kafka, this ACL would close the topic and the group to every application.
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:monitor --operation Describe --topic views --group ranker" }
  - towpath: { run: "complete views --reason revoked", says: ["the migration has ended"] }
  - finish: { load: forwarded }
  - expect_delivered: { consumers: [old, new], loads: [direct, forwarded], repeats: none }
  - towpath: { run: "evidence export views --output evidence" }
  - towpath: { run: "evidence verify evidence" }
  - shell: { run: "grep -q 'the service keeps watching the source' evidence && ! grep 'super users' evidence && ! grep unsupported legacy.rejected" }
