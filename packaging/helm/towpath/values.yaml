# See docs/guides/containers.md.

# Required: the image that you have built from packaging/Dockerfile, with its tag.
image: ""
imagePullSecrets: []
# Required: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
store: ""
# Optional: a faster bucket for the brokers' write-ahead logs; see docs/guides/broker-latency.md.
walStore: ""
# Required: an existing Secret with admin.password, broker.password, towpath.password, operator.token, approver.token and
# signing.key. It is mounted at /run/secrets/towpath, so it can also hold the credentials of the sources.
secret: ""
# An existing Secret with tls.crt, tls.key and ca.crt. Without it, connections are authenticated but not encrypted.
tlsSecret: ""

# The credentials of the store come from the service account or from the environment.
serviceAccountName: default
env: []
envFrom: []
clusterDomain: cluster.local

# The clusters to migrate from, by name, each with `bootstrap` and optionally `security`.
sources: {}

brokers:
  # The number of brokers; with `zones`, the number in each zone.
  replicas: 3
  # Values of the node label topology.kubernetes.io/zone. The position in the list determines the broker IDs, so only append to it.
  zones: []
  resources:
    requests: { cpu: "2", memory: 4Gi }
  # Keys of docs/reference/broker-config.md, which override those of the chart.
  config: {}

linker:
  # One service is active, and the others are standbys.
  replicas: 2
  resources:
    requests: { cpu: "1", memory: 1Gi }
  volume:
    accessModes: [ReadWriteOnce]
    resources:
      requests: { storage: 10Gi }
  # Keys of docs/reference/service-config.md, which override those of the chart.
  config: {}
