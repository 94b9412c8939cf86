family: views
source: legacy
target: target
topics: [views]
groups: [ranker]
# The producer of carts runs on the host of the group.
ignored_topics: [carts]
