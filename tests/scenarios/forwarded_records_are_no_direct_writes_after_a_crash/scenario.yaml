claim: The gate direct-writers passes right after a crash or takeover of a broker and a crash of the service, and still finds a record that bypassed the broker while it was down.
tier: full
matrix: { "brokers victim": ["1 target"] }
matrix_all: { "brokers victim": ["1 target", "3 target/2"] }
timeout_s: 240
nodes:
  legacy: { cluster: towpath }
  target:
    broker:
      brokers: ${brokers}
      config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } }
  service: { serve: { target: target } }
declared:
  - { contains: "has been unreachable since", why: the target is killed }
  - { contains: "declared a broker down", why: a broker is killed }
steps:
  - topic: { on: legacy, name: views, partitions: 6 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: idempotent, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - produce: { on: target, topic: views, as: plain, idempotent: false, records: { seed: 2, count: 200, bytes_max: 200, now: true } }
  - towpath: { run: "cutover views --producers --dry-run" }
  - shell: { run: "find . -path '*/linker/forwarded/views.json' | grep .", within_s: 60 }
  # Only their batches show that the next records were forwarded.
  - kill: service
  - produce: { on: target, topic: views, as: unreported, idempotent: false, records: { seed: 3, count: 50, bytes_max: 200, now: true } }
  - kill: ${victim}
  - start: ${victim}
  - start: service
  - await_acked: { load: idempotent, more: 100 }
  - towpath: { run: "diff views", within_s: 60 }
  - towpath: { run: "cutover views --producers" }
  - towpath: { run: "rollback views --producers" }
  - await_acked: { load: idempotent, more: 100 }
  - kill: ${victim}
  - produce: { on: legacy, topic: views, as: direct, idempotent: false, records: { seed: 4, count: 1, bytes_max: 200, now: true } }
  - start: ${victim}
  - await_acked: { load: idempotent, more: 100 }
  - towpath: { run: "cutover views --producers", exit: 3, says: ["direct-writers", "may still write directly"] }
  - finish: { load: idempotent }
