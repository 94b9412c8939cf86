family: orders
source: legacy
target: target
topics: [orders]
