family: views
source: legacy
target: target
offsets: translated
topics: [views, prices]
groups: []
