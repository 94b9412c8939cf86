claim: Applications of every client library, version and assignor, with default settings, are held on either side for longer than their retries last, and are cut over and rolled back without a lost record.
tier: all
# The last node on which a holder stops the members: the bundled broker needs none.
matrix: { "target with_holder": [towpath legacy, 3.9.1 target] }
timeout_s: 1500
declared:
  - { contains: "on the source despite the fence (expected", why: "kafka-go commits the records in its queue after their partition was revoked" }
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { cluster: "${target}" }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 4, records: { seed: 1, bytes_max: 200, now: true } }
  - start_applications: { on: legacy, topic: views }
  - shell: { run: "printf '  - { name: %s, pause_max: 60s }\\n' ${groups} >> plan.yaml" }
  - await_applications: { on: legacy, more: 20, within_s: 240 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  # Until the service has taken up every group, a member on a Kafka target would get partitions.
  - towpath: { run: "cutover views --dry-run --accept members-ready", within_s: 240 }
  - start_applications: { on: target, topic: views }
  - towpath: { run: "cutover views --dry-run", within_s: 240 }
  # Sarama retries for the longest time: five joins that are parked for 20 s each, 2 s apart.
  - expect_held: { on: target, for_s: 120 }
  - towpath: { run: "cutover views" }
  - await_applications: { on: target, more: 20, within_s: 120 }
  - expect_held: { on: legacy, for_s: 120 }
  - towpath: { run: "rollback views" }
  - await_applications: { on: legacy, more: 20, within_s: 120 }
  - expect_held: { on: target, for_s: 30 }
  - finish: { load: load }
  - expect_applications:
      load: load
      # The records of 15 s. Applications commit every 5 s, and a group that resumed at an old position would repeat 120 s.
      repeats_max: 60
      # docs/compatibility.md lists each of these.
      tolerated:
        - { group: franz-go-1.15.3-cooperative, on: [legacy, "${with_holder}"], contains: UNKNOWN_MEMBER_ID, why: the holder removes the leader }
        - { group: franz-go-1.22.4-cooperative, on: [legacy, "${with_holder}"], contains: UNKNOWN_MEMBER_ID, why: the holder removes the leader }
