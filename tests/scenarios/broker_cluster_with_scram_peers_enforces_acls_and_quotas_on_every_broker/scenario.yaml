claim: Brokers that log in to each other with SCRAM, and have no ACLs themselves, run transactions and transfers; an ACL or quota applies on all of them.
tier: full
declared:
  - { contains: "access denied principal=User:ranker operation=Read", why: the revoked ACL }
nodes:
  target: { broker: { brokers: 3, users: [shop, ranker] } }
steps:
  - topic: { on: target, name: views, partitions: 3 }
  - await_leaders: { on: target, topic: views, brokers: [1, 2, 3] }
  - tool: { on: target, tool: acls, arguments: "--add --allow-principal User:shop --producer --topic views --transactional-id '*'" }
  - tool: { on: target, tool: acls, arguments: "--add --allow-principal User:ranker --consumer --topic views --group ranker" }
  - produce: { on: target, topic: views, as: first, login: { user: shop }, transactions: { size: 20, ends: [commit, abort] }, records: { count: 100, seed: 1, bytes_max: 500 } }
  - move_leaders: { on: target, topic: views }
  - consume: { on: target, topics: [views], as: ranker, group: ranker, login: { user: ranker } }
  - expect_delivered: { consumers: [ranker], loads: [first], repeats: none }

  - tool: { on: target, tool: acls, arguments: "--remove --force --allow-principal User:ranker --operation Read --topic views" }
  - await_consumer: { name: ranker, error: "TopicAuthorizationFailed" }
  - tool: { on: target, tool: configs, arguments: "--alter --user shop --add-config producer_byte_rate=1024" }
  - produce: { on: target, topic: views, as: second, background: true, rate: 100, login: { user: shop }, records: { seed: 2, bytes_max: 500 } }
  - for_each:
      name: id
      in: ["1", "2", "3"]
      steps:
        - shell: { run: "grep 'access denied principal=User:ranker' target/${id}/broker-${id}.log", within_s: 30 }
        - page: { of: "target/${id}", path: /metrics, says: [towpath_broker_quota_throttles_total] }
        - metric: { of: "target/${id}", name: towpath_broker_quota_throttles_total, at_least: 1 }
  - expect_quiet: { consumer: ranker, for_ms: 500 }
