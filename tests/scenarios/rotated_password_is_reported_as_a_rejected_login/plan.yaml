family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, fence: evict, pause_max: 30s }]
