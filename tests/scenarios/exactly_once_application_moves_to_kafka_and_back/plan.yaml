family: views
source: legacy
target: target
offsets: translated
topics: [views, totals]
groups: [{ ${key}: ranker, writes: [totals], transactional_ids: [ranker-0, ranker-1], keep_idle_producers: true }]
link: { sync_interval: 1s }
