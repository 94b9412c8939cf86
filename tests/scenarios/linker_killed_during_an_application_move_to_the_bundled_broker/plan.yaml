family: views
source: legacy
target: target
topics: [views, totals]
groups: [{ ${key}: ranker, writes: [totals], pause_max: 30s }]
link: { sync_interval: 1s }
