#!/usr/bin/env bash
# mirror-maker.sh CLASS_PATH UPSTREAM DESTINATION: runs a dedicated MirrorMaker 2 that keeps the names of topics.
set -euo pipefail

cat >mm2.properties <<END
clusters = eu, us
eu.bootstrap.servers = $2
us.bootstrap.servers = $3
eu->us.enabled = true
eu->us.topics = orders
us->eu.emit.heartbeats.enabled = false
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
sync.topic.configs.enabled = false
offset.flush.interval.ms = 1000
offset.storage.partitions = 2
replication.factor = 1
END
for topic in checkpoints.topic heartbeats.topic offset-syncs.topic offset.storage status.storage config.storage; do
    echo "$topic.replication.factor = 1" >>mm2.properties
done
echo $$ >mirror-maker.pid
exec java -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$1" org.apache.kafka.connect.mirror.MirrorMaker mm2.properties
