family: views
source: legacy
target: target
topics: [views]
groups:
  - { name: archive, pause_max: 30s }
  - { name: counter, pause_max: 30s, uncommitted: earliest }
  - { name: ranker, pause_max: 30s }
waves: { canary: ranker, soak: 25s, parallel: 2 }
gates: { way_back_min: 1h }
link: { sync_interval: 1s }
