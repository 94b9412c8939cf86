# Amazon EKS with an IAM role for the service account. docs/guides/deploying.md#eks-aks-and-gke has the permissions.
image: registry.example.com/towpath:1
secret: towpath
sources:
  legacy: { bootstrap: "kafka-1:9092,kafka-2:9092" }
store: s3://estate/towpath
# Optional, for lower latency. The names of directory buckets have zone IDs, which differ between accounts.
walStore:
  eu-west-1a: s3://estate-wal--euw1-az1--x-s3/towpath
  eu-west-1c: s3://estate-wal--euw1-az3--x-s3/towpath
env: [{ name: AWS_REGION, value: eu-west-1 }]
serviceAccount:
  create: true
  # With EKS Pod Identity, associate the role with this account instead.
  annotations: { eks.amazonaws.com/role-arn: "arn:aws:iam::123456789012:role/towpath" }
brokers:
  zones: [eu-west-1a, eu-west-1b, eu-west-1c]
  replicas: 1
linker:
  # EKS has no default StorageClass.
  volume: null
