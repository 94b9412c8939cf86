family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, redeploy: rolling, pause_max: 30s }]
link: { sync_interval: 300ms }
gates: { way_back_min: 1h }
