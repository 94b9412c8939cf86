family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, stop: in_order, pause_max: 30s }]
gates: { way_back_min: 1h }
