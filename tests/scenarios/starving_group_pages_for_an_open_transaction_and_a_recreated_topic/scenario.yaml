claim: After the producer cutover, an open transaction and a re-created topic on the source each raise an alarm that names the starving group, and Prometheus fires for both.
tier: full
needs: [prometheus, curl]
timeout_s: 420
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { kafka: { version: "3.9.1" } }
  service: { serve: { target: target, config: { limits: { topic_check_ms: 500 } } } }
declared:
  - { contains: "mirror halted", why: the scenario deletes a mirrored topic }
steps:
  - shell:
      run: >-
        sed -i 's/SERVICE/${service.http}/' prometheus.yaml; echo $$ >prometheus.pid;
        exec prometheus --config.file=prometheus.yaml --storage.tsdb.path=prometheus-data --web.listen-address=127.0.0.1:0 2>prometheus.log
      as: prometheus
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: first, records: { seed: 1, count: 100, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: old, group: ranker }
  - await_consumer: { name: old, received: 100 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - consume: { on: target, topics: [views], as: new, group: ranker }
  - towpath: { run: "status views --json", within_s: 90, json: { groups: [{ held_members: 1 }] } }
  - towpath: { run: "cutover views --dry-run", within_s: 90 }
  - towpath: { run: "cutover views" }
  - stop_consumer: { name: old }
  - towpath: { run: "cutover views --producers" }
  - produce:
      on: legacy
      topic: views
      as: open
      background: true
      rate: 5
      transactions: { size: 1000000, ends: [commit] }
      properties: { transaction.timeout.ms: "300000" }
      records: { seed: 2, bytes_max: 200, now: true }
  - await_acked: { load: open, more: 1 }
  - produce: { on: legacy, topic: views, as: behind, records: { seed: 3, count: 50, bytes_max: 200, now: true } }
  - towpath:
      run: "status views --json"
      within_s: 40
      json:
        alarm_details:
          $contains:
            kind: open_transaction
            severity: critical
            cause: { $contains: transactions-of-open }
            starvation: { groups: [ranker], records: { $at_least: 50 } }
  - shell: { run: "! $TOWPATH status views | grep -E 'speed of the diff|waiting for the diff'" }
  - shell: { run: "bash firing.sh open_transaction", within_s: 60 }
  - finish: { load: open }
  - expect_delivered: { consumers: [old, new], loads: [first, open, behind], renumbered: true }
  - page: { of: service, path: /metrics, lacks: ['kind="open_transaction"'], within_s: 20 }
  - delete_topic: { on: legacy, topic: views }
  - topic: { on: legacy, name: views, partitions: 1 }
  - produce: { on: legacy, topic: views, as: stranded, records: { seed: 4, count: 25, bytes_max: 200, now: true } }
  - towpath:
      run: "status views --json"
      within_s: 40
      json: { alarm_details: { $contains: { kind: topic_recreated, starvation: { groups: [ranker], records: 25 } } } }
  - shell: { run: "bash firing.sh topic_recreated", within_s: 60 }
  - shell: { run: "kill $(cat prometheus.pid)" }
  - await_command: { name: prometheus }
