family: scores
source: legacy
target: target
topics: [scores]
uses: [views]
groups: [{ name: scorer, writes: [scores], pause_max: 30s }]
