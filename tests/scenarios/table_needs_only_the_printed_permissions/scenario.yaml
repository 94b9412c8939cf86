claim: With only the ACLs that `plan permissions` prints, a table passes `doctor` and its diff; a foreign secret or a wrong format creates no table.
tier: full
nodes:
  target: { broker: { users: [towpath] } }
  service: { serve: { target: target, config: { catalogs: { lake: { warehouse: "file://${dir}/lake" } } } } }
declared:
  - { contains: access denied, why: doctor runs before the ACLs exist }
steps:
  - topic: { on: target, name: views, partitions: 2 }
  - topic: { on: target, name: blobs }
  - produce: { on: target, topic: views, as: a, records: { count: 40 } }
  - produce: { on: target, topic: blobs, as: b, records: { count: 5, headerless: true } }
  - shell: { run: "sed s/views/blobs/ table.yaml > blobs.yaml" }
  - towpath: { run: "doctor table.yaml --config service/service.yaml", exit: 1, says: ["1 failed", kafka-acls.sh] }
  - shell: { run: "$TOWPATH plan permissions table.yaml blobs.yaml --config service/service.yaml > grants.sh" }
  - shell: { run: "sed 's/${target.sasl_ssl}/${target.bootstrap}/' grants.sh | PATH=$PWD/bin:$PATH sh -e" }
  - towpath: { run: "doctor table.yaml --config service/service.yaml --json", json: { failed: 0 }, says: [decoded 40 sampled records] }
  - towpath: { run: "table apply blobs.yaml", exit: 1, says: [no sampled record, towpath table draft] }
  - shell: { run: "echo 'mask: { secret: \"file:${dir}/secrets/towpath.password\", hash: [_kafka.key] }' | cat table.yaml - > masked.yaml" }
  - towpath: { run: "table apply masked.yaml --dry-run", exit: 1, says: [catalogs.lake.mask_secrets] }
  - towpath: { run: "table apply masked.yaml", exit: 1, says: [catalogs.lake.mask_secrets] }
  - towpath: { run: "table status", says: [no table has been applied] }
  - towpath: { run: "table apply table.yaml" }
  - towpath: { run: "table diff shop.views --json", json: { outcome: { diff: { verdict: pass, compared: 40 } } } }
