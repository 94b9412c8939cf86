family: views
source: legacy
target: towpath
topics: [views, { pattern: "views-[a-z]+" }]
uses: [prices]
groups:
  - { name: ranker, redeploy: rolling, pause_max: &pause 15s, freshness_budget: 1m }
  - { name: audit, fence: evict, overlap_wait: 2s, pause_max: *pause, after: [ranker] }
  - { streams: counter, no_outputs: true }
gates: { lag_max: 2s, lag_messages_max: 100, way_back_min: 1d }
link: { bandwidth_max: 50MB, fetch_max: 1MiB, sync_interval: 5s }
diff: { range_offsets: 4096 }
waves: { canary: ranker, soak: 1h, parallel: 2 }
freshness: { event_time: /at, interval: 2s, window: 5m }
readiness: { require: [freshness], age_max: 7d }
