# pipeline.py fills in the addresses.
clusters:
  legacy:
    bootstrap: "${source}"
    schema_registry: { url: "${registry}" }
  towpath:
    bootstrap: "${target}"
store: file://${folder}/store
data: ${folder}/service
http: "${service}"
probes:
  online-store:
    entity: /user_id
    redis: { url: "redis://${redis}", key: "session:{entity}", field: event_time }
  # Without `entity`, a probe uses the record's key, which is an Avro string here.
  ranker:
    http: { server: { url: "http://${ranker}" }, path: "/rank/{entity}", pointer: /features_as_of }
