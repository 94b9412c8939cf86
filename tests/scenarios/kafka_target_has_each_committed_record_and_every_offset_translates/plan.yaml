family: views
source: legacy
target: target
offsets: translated
topics: [{ pattern: "views-.*" }]
