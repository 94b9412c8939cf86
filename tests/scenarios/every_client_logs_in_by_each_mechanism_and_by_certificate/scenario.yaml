claim: Each client logs in by every mechanism and by certificate, and reads what it and the others wrote.
tier: full
matrix: { by: [SCRAM-SHA-512, certificate] }
matrix_all: { by: [PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, certificate] }
nodes:
  target: { broker: { users: [shop] } }
steps:
  - topic: { on: target, name: views, partitions: 2 }
  - tool: { on: target, tool: acls, arguments: "--add --allow-principal User:shop --producer --consumer --topic views --group '*'" }
  - produce: { on: target, topic: views, as: java, client: java, login: &login { user: shop, by: "${by}" }, records: { count: 100, seed: 1 } }
  - produce: { on: target, topic: views, as: rdkafka, client: rdkafka, login: *login, records: { count: 100, seed: 2 } }
  - produce: { on: target, topic: views, as: franz-go, client: franz-go, login: *login, records: { count: 100, seed: 3 } }
  - produce: { on: target, topic: views, as: kafka-python, client: kafka-python, login: *login, records: { count: 100, seed: 4 } }
  - produce: { on: target, topic: views, as: kafkajs, client: kafkajs, login: *login, records: { count: 100, seed: 5 } }
  - consume: { on: target, topics: [views], as: by_java, client: java, group: java, login: *login }
  - consume: { on: target, topics: [views], as: by_rdkafka, client: rdkafka, group: rdkafka, login: *login }
  - consume: { on: target, topics: [views], as: by_franz-go, client: franz-go, group: franz-go, login: *login }
  - consume: { on: target, topics: [views], as: by_kafka-python, client: kafka-python, group: kafka-python, login: *login }
  - consume: { on: target, topics: [views], as: by_kafkajs, client: kafkajs, group: kafkajs, login: *login }
  - expect_delivered: { consumers: [by_java], loads: &all [java, rdkafka, franz-go, kafka-python, kafkajs], repeats: none }
  - expect_delivered: { consumers: [by_rdkafka], loads: *all, repeats: none }
  - expect_delivered: { consumers: [by_franz-go], loads: *all, repeats: none }
  - expect_delivered: { consumers: [by_kafka-python], loads: *all, repeats: none }
  - expect_delivered: { consumers: [by_kafkajs], loads: *all, repeats: none }
