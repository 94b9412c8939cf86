family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, pause_max: 30s }]
gates: { way_back_min: 1h }
link: { sync_interval: 1m }   # no round of duties is in the heartbeat's way
