family: views
source: legacy
target: target
topics: [{ pattern: "views-.*" }]
