family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, pause_max: 30s }]
gates: { way_back_min: 1h }
