family: views
source: legacy
target: target
offsets: translated
topics: [views]
groups: [{ name: ranker, pause_max: 30s }]
