# Google Kubernetes Engine with Workload Identity Federation. docs/guides/deploying.md#eks-aks-and-gke has the permissions.
image: registry.example.com/towpath:1
secret: towpath
sources:
  legacy: { bootstrap: "kafka-1:9092,kafka-2:9092" }
store: gs://estate/towpath
serviceAccount:
  create: true
# Omit this on Autopilot. A pod in any other node pool would use the node's service account.
nodeSelector: { iam.gke.io/gke-metadata-server-enabled: "true" }
brokers:
  zones: [europe-west1-b, europe-west1-c, europe-west1-d]
  replicas: 1
