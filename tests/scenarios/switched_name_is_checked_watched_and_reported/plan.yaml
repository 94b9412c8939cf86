family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, redeploy: rolling }]
