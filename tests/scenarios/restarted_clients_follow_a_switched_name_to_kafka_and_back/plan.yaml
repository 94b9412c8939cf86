family: views
source: legacy
target: target
topics: [views]
offsets: identical
gates: { way_back_min: 1h }
waves: { parallel: 64 }
groups:
