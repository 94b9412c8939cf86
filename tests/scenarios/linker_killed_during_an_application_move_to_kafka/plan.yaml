family: views
source: legacy
target: target
offsets: translated
topics: [views, totals]
groups: [{ ${key}: ranker, writes: [totals], pause_max: 30s }]
link: { sync_interval: 1s }
