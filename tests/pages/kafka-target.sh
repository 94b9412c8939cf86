# shellcheck shell=bash
# What the reader of docs/guides/kafka-target.md already has: a Kafka cluster.
# tests/readme runs this file in the page's shell, before the page's commands.

exec 3< <(TMPDIR=$PWD apache-kafka)
read -r -u 3 CLUSTER
export CLUSTER
