family: views
source: legacy
target: target
topics: [views]
gates: { way_back_min: 1h }
link: { sync_interval: 1s }
