family: views
source: legacy
target: target
offsets: translated
topics: [views, totals, orders]
groups:
  - { streams: ranker, writes: [totals], pause_max: 30s }
  - { name: archive, pause_max: 30s }
link: { sync_interval: 1s }
