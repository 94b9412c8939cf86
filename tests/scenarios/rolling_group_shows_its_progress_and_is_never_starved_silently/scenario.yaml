claim: Status, console and handbook show the progress of a rolling redeploy, and each command that would stall the redeployed instances is rejected or names their group.
tier: fast
nodes:
  legacy: { cluster: towpath }
  target: { broker: { config: { sources: { legacy: { bootstrap: "${legacy.bootstrap}" } } } } }
  service: { serve: { target: target } }
declared:
  - { contains: "redeployed instances stall until a linking service runs again", why: the service stops at the end }
steps:
  - topic: { on: legacy, name: views, partitions: 4 }
  - produce: { on: legacy, topic: views, as: load, background: true, rate: 100, records: { seed: 1, bytes_max: 200, now: true } }
  - consume: { on: legacy, topics: [views], as: s1, group: ranker, properties: { client.id: old } }
  - await_consumer: { name: s1, assigned: 4, received: 20 }
  - towpath: { run: "link plan.yaml" }
  - produce: { on: target, topic: views, as: redeployed, records: { count: 10, seed: 2, bytes_max: 200, now: true } }
  - consume: { on: target, topics: [views], as: t1, group: ranker, go_on: true }
  - await_consumer: { name: t1, assigned: 2, more: 5 }
  - await_consumer: { name: s1, assigned: 2, more: 5 }
  - towpath:
      run: "status views"
      within_s: 30
      says:
        - "ranker: 1 of 2 instances connects through the target"
        - "still on legacy: old at 127.0.0.1"
        - "1 through the target, and at least 1 still on the source; direct writes to views (producer ID"
  - towpath: { run: "handbook views --group ranker", within_s: 15, says: ["group ranker: redeploy now", "Now, 1 of 2 instances"] }
  - page: { of: service, path: "/console/groups?group=ranker", says: ["1 of 2 redeployed", "Rolling redeploy: 1 of 2 instances"], within_s: 15 }
  - page: { of: service, path: /console/families/views, says: ["1 of 2 instances", "direct writes to views"], within_s: 15 }
  - page: { of: service, path: /console/families/views/producers, says: ["redeploy now", "a producer has written to legacy"], within_s: 15 }
  - towpath: { run: "handbook views --json", json: { owners: [{ client: producers, name: views, answer: redeploy, side: target }] } }
  - metric: { of: service, name: towpath_linker_group_forwarded_members, at_least: 1, at_most: 1 }
  - shell: { run: "sed s/rolling/held/ plan.yaml > held.yaml; grep -v ^groups plan.yaml > dropped.yaml" }
  - towpath: { run: "link held.yaml", exit: 1, says: ["1 instance on the target would stop consuming"] }
  - towpath: { run: "link dropped.yaml", exit: 1, says: ["needs the link for 1 redeployed instance"] }
  - towpath: { run: "cancel views", exit: 1, says: ["needs the link for 1 redeployed instance"] }
  - towpath: { run: "cutover views --group ranker --partitions 1", exit: 1, says: ["redeploying one instance"] }
  - towpath: { run: "pause views --dry-run", says: &warning ["stall until `towpath resume views`: ranker (1 instance)"] }
  - towpath: { run: "pause views", says: *warning }
  - towpath: { run: "status views", within_s: 15, says: ["ranker: 1 redeployed instance cannot keep up, because the mirror of views is paused"] }
  - towpath: { run: "resume views" }
  - await_consumer: { name: t1, more: 5 }
  - towpath: { run: "status views --json", within_s: 15, json: { alarms: [] } }
