family: views
source: legacy
target: TARGET
topics: [views, carts]
groups: [ranker]
