claim: kafka-acls adds, lists and removes ACLs on a broker with an authorizer, and a restart keeps them.
tier: full
matrix: { version: ["4.1.1"] }
matrix_all: { version: ["3.9.1", "4.1.1"] }
nodes:
  target: { broker: { arguments: ["--config", "${dir}/broker.yaml"] } }
steps:
  - tool: { on: target, tool: acls, version: "${version}", arguments: "--add --allow-principal User:ranker --consumer --topic views --group ranker", says: ["name=views, patternType=LITERAL", "operation=READ, permissionType=ALLOW"] }
  - tool: { on: target, tool: acls, version: "${version}", arguments: "--add --deny-principal User:ranker --deny-host 10.0.0.7 --operation All --topic vi --resource-pattern-type prefixed" }
  - kill: target
  - start: target
  - tool: { on: target, tool: acls, version: "${version}", arguments: "--list --topic views --resource-pattern-type match", says: ["(principal=User:ranker, host=*, operation=READ, permissionType=ALLOW)", "(principal=User:ranker, host=10.0.0.7, operation=ALL, permissionType=DENY)"] }
  - tool: { on: target, tool: acls, version: "${version}", arguments: "--remove --force --allow-principal User:ranker --operation Describe --topic views" }
  - tool: { on: target, tool: acls, version: "${version}", arguments: "--list --topic views", says: ["operation=READ"], lacks: ["operation=DESCRIBE"] }
