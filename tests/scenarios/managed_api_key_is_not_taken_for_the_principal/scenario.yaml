claim: On Confluent Cloud, --deny-direct never denies Towpath's own account, and a group moves and is held again without access to __consumer_offsets.
tier: full
nodes:
  legacy: { managed: confluent-cloud }
  target:
    broker:
      config:
        authorizer: acls
        super_users: ["User:ANONYMOUS"]
        link_principals: ["User:ANONYMOUS"]
        sources: { legacy: { properties: "${dir}/legacy.properties" } }
  service: { serve: { target: target } }
declared:
  - { contains: "fence", why: the scenario removes Towpath's member from the group }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - tool: { on: legacy, tool: acls, arguments: "--add --allow-principal User:sa-shop --allow-principal User:sa-7k2m --operation All --topic views --group ranker" }
  - produce: { on: legacy, topic: views, as: before, records: { seed: 1, count: 100, bytes_max: 500, now: true } }
  - towpath: { run: "link plan.yaml --accept open-target" }
  - towpath: { run: "cutover views --producers --deny-direct", exit: 1, says: ["own account on legacy is unknown", "principal: User:sa-ID"] }
  - stop: service
  - stop: target
  - shell: { run: "sed -i 's/\"properties\":/\"principal\": \"User:sa-7k2m\", &/' target.yaml service/service.yaml" }
  - start: target
  - start: service
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - stop_consumer: { name: old }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "cutover views --dry-run", within_s: 60 }
  - towpath: { run: "cutover views" }
  - towpath: { run: "cutover views --producers --deny-direct", exit: 1, says: ["stops only producers that depend on an ACL"] }
  - towpath: { run: "cutover views --producers --deny-direct --accept-direct", says: ["User:sa-shop loses Write"] }
  - tool:
      on: legacy
      tool: acls
      arguments: "--list --topic views"
      says: ["User:sa-shop, host=*, operation=WRITE, permissionType=DENY"]
      lacks: ["User:sa-7k2m, host=*, operation=WRITE, permissionType=DENY", "User:40417"]
  - produce: { on: target, topic: views, as: moved, records: { seed: 2, count: 100, bytes_max: 500, now: true } }
  - expect_delivered: { consumers: [old, new], loads: [before, moved], repeats: none }
  # This tool is the only one that removes a group's members. `complete` then looks for the target-lost marker.
  - tool: { on: legacy, tool: streams-application-reset, arguments: "--application-id ranker --force" }
  - towpath: { run: "complete views --group ranker" }
  - towpath: { run: "complete views", says: ["the migration has ended"] }
  - expect_topic: { on: legacy, topic: views, holds: [before, moved] }
