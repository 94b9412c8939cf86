family: views
source: legacy
target: target
offsets: translated
topics: [views, totals]
groups: [{ streams: ranker, writes: [totals], pause_max: 60s }]
link: { sync_interval: 500ms }
