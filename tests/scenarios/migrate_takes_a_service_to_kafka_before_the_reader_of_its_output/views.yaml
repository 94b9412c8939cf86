family: views
source: legacy
target: target
topics: [views]
groups: [{ name: scorer, uncommitted: earliest, pause_max: 30s }]
gates: { way_back_min: 1h }
link: { sync_interval: 1s }
