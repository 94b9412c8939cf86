claim: The status command and the console show a cluster's brokers, pins and transfers, and a killed broker is a finding.
tier: full
nodes:
  legacy: { cluster: towpath }
  target: { broker: { brokers: 3, arguments: ["--rack=zone-${id}"] } }
  service: { serve: { target: target } }
declared:
  - { contains: declared a broker down, why: a broker is killed }
steps:
  - towpath: { run: "broker status --bootstrap ${legacy.bootstrap}", says: [a single broker is serving] }
  - topic: { on: legacy, name: views, partitions: 3 }
  - towpath: { run: "link plan.yaml" }
  - topic: { on: target, name: carts, partitions: 3 }
  - produce: { on: target, topic: carts, as: load, records: { count: 300 }, properties: { client.id: towpath_zone_elsewhere } }
  - towpath: { run: "broker status --bootstrap ${target.bootstrap}", says: [3 of 3 brokers are serving, zone-2, "100.0 % of"], within_s: 20 }
  - towpath: { run: "cost views --json", says: ['counted","origin":"measured","value":"1"},{"name":"unknown_zone"', 'of the target","origin":"measured","value":"3"'] }
  - move_leaders: { on: target, topic: carts }
  - towpath: { run: "broker status --bootstrap ${target.bootstrap}", says: ["pinned: carts-0", reassignment], within_s: 20 }
  - towpath: { run: "broker unpin carts --partitions 0,2 --bootstrap ${target.bootstrap} --json", json: { unpinned: [{ partition: 0 }, { partition: 2 }] } }
  - towpath: { run: "broker status --bootstrap ${target.bootstrap} --json", json: { pins: [{ topic: carts, partition: 1 }] }, within_s: 20 }
  - towpath: { run: "broker unpin cart --bootstrap ${target.bootstrap}", exit: 1, says: ["topic cart"] }
  - kill: target/3
  - towpath: { run: "broker status --bootstrap ${target.bootstrap}", exit: 5, says: [2 of 3 brokers, broker 3 is down, "takeover of broker 3"], within_s: 30 }
  - page: { of: service, path: /console/brokers, says: [2 of 3 brokers, Broker 3 is down, zone-2, reassignment, carts-1, "Last backup: none"], within_s: 30 }
