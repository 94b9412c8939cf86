claim: "`drill FAMILY` takes every measurement that needs no input, continues after a drill without a result, and lists what is left to do."
tier: fast
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 1 }
  - towpath: { run: "link plan.yaml" }
  # An empty topic has no rate to multiply. The scorecard fails because the clusters have no ACLs.
  - towpath:
      run: "drill views"
      exit: 3
      says: ["readiness of views", "left to do:", "drill burst ended without a result", "replay drill: no record was read", "monthly cost: the topics did not grow"]
