claim: The commands show where the applications' name leads and who has not followed it, and a broker that uses the name raises an alarm.
tier: ci
timeout_s: 180
name: [legacy, target]
declared:
  - { contains: "the address now leads to cluster", why: "the target's `sources` uses the name" }
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${name.bootstrap}" } } } } }
  service:
    serve:
      target: target
      config:
        limits: { topic_check_ms: 500 }
        clusters:
          legacy: { bootstrap: "${legacy.bootstrap}", client_bootstrap: "${name.bootstrap}" }
          target: { bootstrap: "${target.bootstrap}" }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - produce: { on: name, topic: views, as: load, background: true, rate: 10, records: { bytes_max: 200, now: true } }
  - consume: { on: name, topics: [views], group: ranker, as: straggler }
  - await_consumer: { name: straggler, received: 1 }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "doctor --config service/service.yaml plan.yaml", exit: 1, says: ["name of legacy", "but no plan has the topic", "carts"] }
  - towpath: { run: "status views", says: ["${name.bootstrap} leads to legacy"], within_s: 60 }
  - switch_name: target
  - towpath:
      run: "status views"
      says: ["leads to target", "ranker has not followed, and is still on legacy", "direct writes to views", "in the `sources:` of target"]
      within_s: 60
  - towpath: { run: "status", says: ["no linked plan has the topic carts"], within_s: 60 }
  - towpath: { run: "cancel views", exit: 1, says: ["whose clients need the link"] }
  - switch_name: legacy
  - towpath: { run: "status views --json", json: { alarms: [], name_switch: { leads_to: source, not_followed: [] } }, within_s: 60 }
  - finish: { load: load }
