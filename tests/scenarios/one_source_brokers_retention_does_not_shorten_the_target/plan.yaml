family: views
source: legacy
target: target
topics: [views]
groups: [ranker]
