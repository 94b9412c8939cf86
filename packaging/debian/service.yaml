# Configuration of the linking service. Add your source here and in broker.yaml, then run: systemctl enable --now towpath-linker
# All keys, including TLS and SASL: /usr/share/doc/towpath/reference/service-config.md
clusters:
  # legacy: { bootstrap: "kafka-1:9092,kafka-2:9092" }
  towpath: { bootstrap: "127.0.0.1:9092" }
store: "file:///var/lib/towpath/store"      # the broker's store, which also holds the journal and the evidence
data: "/var/lib/towpath/linker"             # local cache, and the key that signs the evidence
# Without `tokens`, the service accepts only root and the user towpath: run `sudo towpath status`.
