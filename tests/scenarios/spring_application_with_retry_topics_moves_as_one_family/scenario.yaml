claim: discover proposes one family for a Spring listener with retry topics, a plan without them is blocked, and by the proposed plan each order is billed or given up once.
tier: full
matrix: { "target other options": ["towpath towpath --json"] }
matrix_all: { "target other options": ["towpath towpath --json", "other 4.1.1 --producers"] }
needs: [kcat]
nodes:
  legacy: { cluster: towpath }
  towpath: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  other: { cluster: "${other}" }
  service: { serve: { target: "${target}", config: { limits: { topic_check_ms: 200 } } } }
steps:
  - topic: { on: legacy, name: orders, partitions: 1 }
  - topic: { on: legacy, name: orders-eu, partitions: 1 }
  - shell: { run: "seq 20 | kcat -b ${legacy.bootstrap} -P -t orders" }
  - start_processors: { on: legacy, kind: spring }
  - shell: { run: "grep -x 'dead 20' processors-on-legacy.log", within_s: 90 }
  - shell:
      run: "$TOWPATH discover legacy --config ${service.dir}/service.yaml --target ${target} --sample 1s --plans plans --json"
      json: { proposal: { families: { $contains: { topics: [orders, orders-dlt, orders-retry], groups: [billing, billing-dlt, billing-retry] } } } }
  - shell: { run: "echo '{ family: orders, source: legacy, target: ${target}, topics: [orders], groups: [billing] }' > part.yaml" }
  - towpath: { run: "link part.yaml" }
  - towpath: { run: "cutover orders --json", exit: 3, says: ["no link mirrors orders-dlt (it has the name of a retry or dead letter topic), orders-retry"] }
  - towpath: { run: "link plans/orders.yaml" }
  - start_processors: { on: "${target}", kind: spring }
  - towpath: { run: "cutover orders ${options} --dry-run", within_s: 90 }
  - towpath: { run: "cutover orders ${options}" }
  # `--producers` leaves the groups, because their plan lists no output.
  - towpath: { run: "cutover orders" }
  - shell: { run: "seq 21 40 | kcat -b ${${target}.bootstrap} -P -t orders" }
  - shell: { run: "grep -x 'dead 40' processors-on-${target}.log", within_s: 60 }
  - shell: { run: "grep -hE '^(billed|dead) ' processors-on-*.log | sort -nk2 | diff - <(seq 40 | sed 's/^/billed /; /0$/s/billed/dead/')" }
  - shell: { run: "kcat -b ${legacy.bootstrap} -Ceq -t orders-dlt | diff - <(seq 10 10 40)", within_s: 30 }
