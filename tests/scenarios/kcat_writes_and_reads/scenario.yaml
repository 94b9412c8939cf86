claim: kcat lists the broker's topics, writes records in every codec, reads them back, and consumes them in a group.
tier: ci
needs: [kcat]
nodes:
  target: { broker: {} }
steps:
  - topic: { on: target, name: clicks, partitions: 1 }
  - shell: { run: "kcat -b ${target.bootstrap} -m 60 -L", says: ["topic \"clicks\" with 1 partitions"] }
  - shell: { run: "for codec in none gzip snappy lz4 zstd; do echo $codec:value of $codec | kcat -b ${target.bootstrap} -P -t clicks -K: -z $codec; done" }
  - shell: { run: "kcat -b ${target.bootstrap} -m 60 -C -t clicks -e -q -f '%o:%k=%s\\n'", says: ["0:none=value of none", "1:gzip=value of gzip", "2:snappy=value of snappy", "3:lz4=value of lz4", "4:zstd=value of zstd"] }
  - shell: { run: "kcat -b ${target.bootstrap} -G readers -c 5 -q -X auto.offset.reset=earliest clicks", says: ["value of zstd"] }
  - expect_offsets: { on: target, group: readers, topic: clicks, offsets: [5] }
