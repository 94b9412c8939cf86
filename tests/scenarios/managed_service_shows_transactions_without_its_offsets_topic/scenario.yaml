claim: Without access to __consumer_offsets, an undeclared transactional application is found, and a declared one processes each record once across its move.
tier: all
# MSK Serverless lacks DescribeProducers, so the plan must confirm that it lists every output topic.
matrix: { "profile exit names confirmed": ["confluent-cloud 0 ranker false", "msk-serverless 4 no_other_outputs true"] }
timeout_s: 400
nodes:
  legacy: { managed: "${profile}" }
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
  - topic: { on: legacy, name: totals, partitions: 4 }
  - start_processors: { on: legacy, kind: loop }
  - towpath: { run: "link undeclared.yaml --accept open-target" }
  - produce: { on: target, topic: views, as: load, background: true, rate: 20, records: { seed: 1, bytes_max: 300, now: true } }
  - await_processors: { on: legacy, partitions: 4, more: 5 }
  - towpath: { run: "cutover views --dry-run --json", exit: 3, says: ["an offset commit was pending"] }
  - towpath: { run: "link plan.yaml --accept open-target" }
  - start_processors: { on: target, kind: loop }
  - towpath:
      run: "cutover views --producers --dry-run"
      within_s: 90
      exit: ${exit}
      says: ["${names}"]
  - shell: { run: "sed -i 's/pause_max/no_other_outputs: ${confirmed}, &/' plan.yaml" }
  - towpath: { run: "link plan.yaml --accept open-target" }
  - towpath: { run: "cutover views --producers --dry-run", within_s: 90 }
  - towpath: { run: "cutover views --producers" }
  - await_processors: { on: target, partitions: 4, more: 5 }
  - finish: { load: load }
  - expect_processed: { on: target, load: load }
