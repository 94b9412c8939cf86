family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, pause_max: 30s }]
link: { sync_interval: 500ms }
