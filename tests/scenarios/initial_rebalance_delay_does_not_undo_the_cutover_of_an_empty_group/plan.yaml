family: views
source: legacy
target: target
topics: [views]
groups: [ranker, { name: pinned, pause_max: 5s }]
