claim: The audit of a store warns that records may be only in a disk WAL, until the broker has stopped cleanly.
tier: all
nodes:
  target: { broker: { config: { wal: disk } } }
steps:
  - topic: { on: target, name: views, partitions: 1 }
  - produce: { on: target, topic: views, as: load, records: { count: 20, seed: 1, bytes_max: 200, now: true } }
  - kill: target
  - shell: { run: "$TOWPATH broker audit --store file://${target.dir}/data/store", says: ["its disk WAL may have records"] }
  - start: target
  - stop: target
  - shell: { run: "$TOWPATH broker audit --store file://${target.dir}/data/store > audit.txt && ! grep 'disk WAL' audit.txt" }
