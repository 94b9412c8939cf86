apiVersion: v2
name: towpath
description: A cluster of Towpath brokers on one bucket, with the linking service and its standby
# packaging/release replaces this with the version of the release.
version: 0.7.0
# A broker's ID is its pod's index, which is a label since Kubernetes 1.28.
kubeVersion: ">=1.28.0-0"
