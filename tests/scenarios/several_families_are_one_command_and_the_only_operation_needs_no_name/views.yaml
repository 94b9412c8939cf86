family: views
source: legacy
target: target
topics: [views]
groups: [{ name: ranker, fence: wait }, rankre]
gates: { way_back_min: 1h }
