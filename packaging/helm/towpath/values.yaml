# See docs/guides/deploying.md#kubernetes.

# Required: the image of the same release in your registry, with its tag.
image: ""
imagePullSecrets: []
# Required: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
store: ""
# Optional: a faster bucket for the brokers' write-ahead logs; see docs/guides/broker-storage.md#latency-and-cost.
walStore: ""
# Required: an existing Secret with admin.password, broker.password, towpath.password, operator.token, approver.token and
# signing.key. It is mounted at /run/secrets/towpath, so it can also hold the credentials of the sources.
secret: ""
# Whether that Secret also has viewer.token, a read-only token for Prometheus.
viewerToken: false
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
  # How long a new pod waits before its broker starts, so that nobody resolves its name to the previous pod. CoreDNS usually
  # caches an address for 30 seconds, and a JVM for another 30.
  dnsCacheSeconds: 65
  resources:
    requests: { cpu: "2", memory: 4Gi }
  # Keys of docs/reference/broker-config.md, which override those of the chart.
  config: {}

# See docs/guides/backup.md#scheduling-backups.
backup:
  # A prefix in another bucket. Setting it creates a CronJob.
  to: ""
  schedule: "0 * * * *"
  # For example 90d. If empty, the destination keeps its period, which is 7d at first.
  keep: ""
  # Added to `env`. TOWPATH_BACKUP_NAME overrides the variable NAME for the destination.
  env: []
  resources:
    requests: { cpu: 500m, memory: 1Gi }

# A listener for clients outside Kubernetes, with one Service for each broker and one for bootstrapping. It needs tlsSecret.
external:
  # The host name that each broker advertises, in which {id} stands for the broker ID. Setting it enables the listener.
  host: ""
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # With NodePort, this is the node port for bootstrapping, such as 30000, and each broker adds its ID to it.
  port: 9094
  # Annotations of the Services, in which {id} stands for the broker ID or for "bootstrap".
  annotations: {}
  # Further fields of the Services, such as loadBalancerSourceRanges or externalTrafficPolicy.
  spec: {}

linker:
  # One service is active, and the others are standbys.
  replicas: 2
  resources:
    requests: { cpu: "1", memory: 1Gi }
  # Kubernetes rejects a later change. To enlarge the volumes, edit their PersistentVolumeClaims.
  volume:
    accessModes: [ReadWriteOnce]
    resources:
      requests: { storage: 10Gi }
  # Keys of docs/reference/service-config.md, which override those of the chart.
  config: {}
  # See docs/guides/deploying.md#workers. Workers need tlsSecret.
  workers:
    replicas: 0
    # An existing Secret with only worker.token, towpath.password and the credentials of the sources. The main Secret must have
    # the same worker.token. Restart the linking service after you set this value.
    secret: ""
    # Workers inherit neither the environment nor the service account, because those give access to the store.
    env: []
    resources:
      requests: { cpu: "2", memory: 1Gi }
  # Further linking services by name, for other families. Each overrides the values above, and needs its own `config.store`.
  additional: {}
