# See docs/guides/deploying.md#kubernetes.

# Required: the image of the same release in your registry, with its tag.
image: ""
imagePullPolicy: ""
imagePullSecrets: []
# Required: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
store: ""
# Optional: a faster bucket for the brokers' write-ahead logs; see docs/guides/broker-storage.md#latency-and-cost. For buckets
# that are in one zone, as on S3 Express, map each of brokers.zones to its bucket. Each zone's brokers then use the next zone's.
walStore:
# Required: an existing Secret with admin.password, broker.password, towpath.password, operator.token, approver.token and
# signing.key. It is mounted at /run/secrets/towpath, so it can also hold the credentials of the sources.
secret: ""
# Whether that Secret also has viewer.token, a read-only token for Prometheus.
viewerToken: false
# An existing Secret with tls.crt, tls.key and ca.crt. With "", records and tokens cross the network unencrypted.
tlsSecret: towpath-tls

# The credentials of the store come from the service account or from the environment.
serviceAccountName: default
serviceAccount:
  # Creates that account, which is named after the release unless you name it.
  create: false
  annotations: {}
env: []
envFrom: []
clusterDomain: cluster.local

# These apply to all pods. The sections brokers, backup, linker, linker.workers and rollout can override each of them: a mapping
# is merged, and a list is replaced.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podSecurityContext: {}
securityContext: {}
# Likewise, but workers and the rollout do not inherit these, because most of them can give access to the store.
podLabels: {}
podAnnotations: {}
extraVolumes: []
extraVolumeMounts: []
# Replaces the chart's own spread over nodes and zones.
topologySpreadConstraints: []

networkPolicy:
  # Lets only the release's own pods reach the brokers' port for peers. Each list below has the `from` of a rule; an empty one
  # allows every source.
  enabled: false
  # Port 9092.
  clients: []
  # Port 9094.
  external: []
  # The API and the console on port 8088, and the brokers' metrics on port 9644.
  operators: []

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
  # Another account than that of the brokers, so that they cannot delete the backups. It also needs the main store.
  serviceAccountName: ""
  # Added to `env`. TOWPATH_BACKUP_NAME overrides the variable NAME for the destination.
  env: []
  resources:
    requests: { cpu: 500m, memory: 1Gi }

# With several zones, one pod replaces the outdated brokers.
rollout: {}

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
  # Protects the standby from a drain while it takes over. No drain can evict a pod while none of them is ready.
  podDisruptionBudget: true
  # For caches. Kubernetes rejects a later change; to enlarge the volumes, edit their PersistentVolumeClaims. EKS has no default
  # StorageClass, so set storageClassName there, or set this value to null for the node's own disk.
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
