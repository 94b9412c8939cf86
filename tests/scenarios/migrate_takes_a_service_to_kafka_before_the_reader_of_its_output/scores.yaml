family: scores
source: legacy
target: target
topics: [scores]
groups: [{ name: ranker, uncommitted: earliest, pause_max: 30s }]
gates: { way_back_min: 1h }
link: { sync_interval: 1s }
