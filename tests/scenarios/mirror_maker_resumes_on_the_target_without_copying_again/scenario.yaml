claim: A MirrorMaker 2 that feeds the source under unchanged topic names resumes on the target with the plans of discover, and copies no record twice.
tier: all
needs: [kcat]
timeout_s: 500
nodes:
  eu: { broker: {} }
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
steps:
  - topic: { on: eu, name: orders, partitions: 1 }
  - shell: { run: "seq 500 | kcat -P -b ${eu.bootstrap} -t orders -z lz4" }
  - shell: { run: "exec bash mirror-maker.sh '${legacy.class_path}' ${eu.bootstrap} ${legacy.bootstrap}", as: feeds-source, exit: 143 }
  - shell: { run: "kcat -C -b ${legacy.bootstrap} -t mm2-offsets.eu.internal -eq", says: ['{"offset":499}'], within_s: 150 }
  - shell: { run: "kill $(cat mirror-maker.pid)" }
  - await_command: { name: feeds-source }
  - shell: { run: "seq 501 700 | kcat -P -b ${eu.bootstrap} -t orders -z lz4" }
  - towpath: { run: "link without-offsets.yaml --dry-run", exit: 1, says: ["MirrorMaker 2 writes orders", "mm2-offsets.eu.internal"] }
  - towpath: { run: "discover legacy --bootstrap ${legacy.bootstrap} --target-bootstrap ${target.bootstrap} --sample 1ms --rate 1000 --plans plans" }
  - towpath: { run: "migrate plans/orders.yaml --until linked" }
  - shell: { run: "exec bash mirror-maker.sh '${legacy.class_path}' ${eu.bootstrap} ${target.bootstrap}", as: feeds-target, exit: 143 }
  - shell: { run: "kcat -C -b ${target.bootstrap} -t mm2-offsets.eu.internal -eq", says: ['{"offset":699}'], within_s: 150 }
  - shell: { run: "kill $(cat mirror-maker.pid)" }
  - await_command: { name: feeds-target }
  - shell: { run: "kcat -C -b ${target.bootstrap} -t orders -eq | diff - <(seq 700)" }
  - towpath: { run: "diff orders" }
