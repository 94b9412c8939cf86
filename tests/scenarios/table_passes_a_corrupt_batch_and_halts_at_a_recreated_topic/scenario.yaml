claim: A corrupt batch in Kafka's log becomes invalid rows and an alarm, unless the file asks for a halt; a re-created topic halts the table.
tier: all
nodes:
  target: { kafka: { version: "3.9.1", users: [towpath] } }
  service:
    serve:
      target: target
      config: { clusters: { target: { bootstrap: "${target.bootstrap}" } }, catalogs: { lake: { warehouse: "file://${dir}/lake" } } }
declared:
  - { contains: the table has halted, why: "a batch is corrupt, and the topic is re-created" }
steps:
  - topic: { on: target, name: views }
  - produce: { on: target, topic: views, as: a, records: { count: 1 } }
  - produce: { on: target, topic: views, as: b, records: { count: 20 } }
  - shell: { run: "bin/kafka-configs.sh --bootstrap-server ${target.bootstrap} --describe --all --entity-type brokers | sed -n 's/^ *log.dirs=//p' | cut -d' ' -f1 > log-dir" }
  - shell: { run: "printf damage | dd of=$(cat log-dir)/views-0/00000000000000000000.log bs=1 seek=65 conv=notrunc,nocreat" }
  - shell: { run: "echo 'invalid: halt' | cat table.yaml - > halting.yaml" }
  - towpath: { run: "table apply halting.yaml --wait", exit: 1, says: ["offset 0: the record batch is corrupt"] }
  - towpath: { run: "table apply table.yaml --wait --json", json: { outcome: { table: { rows: 21, invalid: 1 } } }, says: [1 record could not be decoded] }
  - towpath: { run: "table diff shop.views", exit: 4, says: [the record batch is corrupt] }
  - delete_topic: { on: target, topic: views }
  - topic: { on: target, name: views }
  - towpath: { run: "table status", says: [halted, deleted and created again], within_s: 60 }
