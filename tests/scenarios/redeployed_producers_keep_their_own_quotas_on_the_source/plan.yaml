family: views
source: legacy
target: target
topics: [views]
link: { sync_interval: 500ms }
groups: [ranker]
