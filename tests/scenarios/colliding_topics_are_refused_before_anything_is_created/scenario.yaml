claim: A topic whose name differs from a target topic's only in '.' and '_' is refused by the dry run, which names both, and nothing is created.
tier: ci
timeout_s: 60
nodes:
  legacy: { broker: {} }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: orders_views, partitions: 1 }
  - topic: { on: legacy, name: carts, partitions: 1 }
  - topic: { on: target, name: orders.views, partitions: 1 }
  - towpath: { run: "link plan.yaml --dry-run", exit: 1, says: ["orders_views", "orders.views"] }
  - towpath: { run: "link plan.yaml", exit: 1, says: ["orders_views", "orders.views"] }
  - list_topics: { on: target, clients: [rdkafka], topics: [orders.views] }
