# Azure Kubernetes Service with Workload Identity. docs/guides/deploying.md#eks-aks-and-gke has the permissions.
image: registry.example.com/towpath:1
secret: towpath
sources:
  legacy: { bootstrap: "kafka-1:9092,kafka-2:9092" }
store: az://estate/towpath
env: [{ name: AZURE_STORAGE_ACCOUNT, value: shopestate }]
serviceAccount:
  create: true
  annotations: { azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000000 }
podLabels: { azure.workload.identity/use: "true" }
brokers:
  zones: [westeurope-1, westeurope-2, westeurope-3]
  replicas: 1
