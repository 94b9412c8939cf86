# Configuration of the broker. To start it: systemctl enable --now towpath-broker
# All keys and their defaults: /usr/share/doc/towpath/reference/broker-config.md
listen: "127.0.0.1:9092"
http: "127.0.0.1:9644"                      # /healthz, /readyz, /metrics
data: "/var/lib/towpath/broker"             # has the write-ahead log, unless the store is a bucket
store: "file:///var/lib/towpath/store"      # or s3://BUCKET/PREFIX, with credentials in /etc/towpath/broker.env
# The broker forwards the writes of redeployed producers, so it needs each source of service.yaml under the same name.
# sources:
#   legacy: { bootstrap: "kafka-1:9092,kafka-2:9092" }
