family: views
source: legacy
target: towpath
topics: [views]
freshness:
  event_time: /occurred_at
  # Shorter than the default, so that a change shows within seconds.
  window: 20s
groups:
  - { name: feature-builder, freshness_budget: 2s, feature_store: online-store, ranker: ranker }
