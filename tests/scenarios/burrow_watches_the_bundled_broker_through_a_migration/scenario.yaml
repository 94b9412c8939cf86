claim: Burrow reports a group's lag on the bundled broker, raises no alarm, and does not stop the migration.
tier: full
needs: [Burrow, curl]
timeout_s: 240
nodes:
  # Burrow needs a ZooKeeper.
  legacy: { kafka: { version: "2.8.2" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, assigned: 2, received: 50 }
  - towpath: { run: "migrate plan.yaml --until linked" }
  - shell:
      run: "sed -i 's/ZOOKEEPER/${legacy.zookeeper}/; s/TARGET/${target.bootstrap}/' burrow.toml && exec Burrow --config-dir ."
      as: burrow
  - shell: { run: "grep -o '\"listener\":\"[0-9.:]*' burrow.log | cut -d '\"' -f 4 >burrow.address", within_s: 30 }
  - shell:
      run: "curl -sf \"$(cat burrow.address)/v3/kafka/target/topic/views\" | grep -E '\"offsets\":\\[[1-9][0-9]*,[1-9]'"
      within_s: 30
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "migrate views --until consumers" }
  - await_consumer: { name: new, assigned: 2, more: 100 }
  - finish: { load: load }
  - expect_delivered: { consumers: [old, new], loads: [load] }
  - shell:
      run: "curl -sf \"$(cat burrow.address)/v3/kafka/target/consumer/ranker/lag\""
      says: ['"partition_count":2', '"totallag":0']
      within_s: 30
  - shell: { run: "! $TOWPATH status views | grep -i alarm" }
  - shell: { run: "kill $(cat burrow.pid)" }
  - await_command: { name: burrow }
