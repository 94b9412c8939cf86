family: views
source: legacy
target: target
topics: [views, totals]
groups: [{ name: ranker, writes: [totals], no_other_outputs: true, transactional_ids: [ranker-0, ranker-1], pause_max: 30s }]
