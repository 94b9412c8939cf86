# Three brokers, the linking service and its standby on one machine. See docs/guides/deploying.md#compose.
name: towpath

x-towpath: &towpath
  image: ${TOWPATH_IMAGE:-towpath}
  pull_policy: never
  # A linking service that was replaced exits.
  restart: unless-stopped
  stop_grace_period: 8m
  volumes: ["data:/var/lib/towpath"]

x-linker: &linker
  <<: *towpath
  command: [serve, --config=/etc/towpath/service.yaml, --standby]
  depends_on: [broker-1, broker-2, broker-3]
  environment:
    TOWPATH_TOKEN: ${TOWPATH_TOKEN:?set it to a random string}
    TOWPATH_SIGNING_KEY: ${TOWPATH_SIGNING_KEY:?set it to an Ed25519 private key in PEM format}
    WORKER_TOKEN: ${WORKER_TOKEN:-}

services:
  broker-1:
    <<: *towpath
    command: [broker, --config=/etc/towpath/broker.yaml, --node-id=1, --advertise-host=broker-1, --data=/var/lib/towpath/broker-1]
    configs: [{ source: broker-1, target: /etc/towpath/broker.yaml }]
    ports: ["127.0.0.1:19092:19092"]
  broker-2:
    <<: *towpath
    command: [broker, --config=/etc/towpath/broker.yaml, --node-id=2, --advertise-host=broker-2, --data=/var/lib/towpath/broker-2]
    configs: [{ source: broker-2, target: /etc/towpath/broker.yaml }]
    ports: ["127.0.0.1:29092:19092"]
  broker-3:
    <<: *towpath
    command: [broker, --config=/etc/towpath/broker.yaml, --node-id=3, --advertise-host=broker-3, --data=/var/lib/towpath/broker-3]
    configs: [{ source: broker-3, target: /etc/towpath/broker.yaml }]
    ports: ["127.0.0.1:39092:19092"]
  linker-a:
    <<: *linker
    configs: [{ source: linker-a, target: /etc/towpath/service.yaml }, api.pem, api.key]
    ports: ["127.0.0.1:8088:8088"]
  linker-b:
    <<: *linker
    configs: [{ source: linker-b, target: /etc/towpath/service.yaml }, api.pem, api.key]
    ports: ["127.0.0.1:8089:8088"]
  worker:
    <<: *towpath
    command: [worker, --config=/etc/towpath/worker.yaml, "--service=https://linker-a:8088,https://linker-b:8088", --ca=/api.pem]
    configs: [{ source: worker, target: /etc/towpath/worker.yaml }, api.pem]
    deploy:
      replicas: ${WORKERS:-0}
    environment:
      TOWPATH_TOKEN: ${WORKER_TOKEN:-}
    # The shared volume contains the store.
    volumes: []

volumes:
  data:

configs:
  broker-1:
    content: |
      listeners:
        - { name: CONTAINERS, address: "0.0.0.0:9092", protocol: PLAINTEXT }
        - { name: HOST, address: "0.0.0.0:19092", advertised: "127.0.0.1:19092", protocol: PLAINTEXT }
      trust_network: true
      cluster: { broker_principals: ["User:ANONYMOUS"] }
      store: file:///var/lib/towpath/store
      wal: object
      sources: { legacy: { bootstrap: "${SOURCE:?set it to the bootstrap servers of the source}" } }
  broker-2:
    content: |
      listeners:
        - { name: CONTAINERS, address: "0.0.0.0:9092", protocol: PLAINTEXT }
        - { name: HOST, address: "0.0.0.0:19092", advertised: "127.0.0.1:29092", protocol: PLAINTEXT }
      trust_network: true
      cluster: { broker_principals: ["User:ANONYMOUS"] }
      store: file:///var/lib/towpath/store
      wal: object
      sources: { legacy: { bootstrap: "${SOURCE}" } }
  broker-3:
    content: |
      listeners:
        - { name: CONTAINERS, address: "0.0.0.0:9092", protocol: PLAINTEXT }
        - { name: HOST, address: "0.0.0.0:19092", advertised: "127.0.0.1:39092", protocol: PLAINTEXT }
      trust_network: true
      cluster: { broker_principals: ["User:ANONYMOUS"] }
      store: file:///var/lib/towpath/store
      wal: object
      sources: { legacy: { bootstrap: "${SOURCE}" } }
  linker-a:
    content: |
      clusters:
        legacy: { bootstrap: "${SOURCE}" }
        towpath: { bootstrap: "broker-1:9092,broker-2:9092,broker-3:9092" }
      store: file:///var/lib/towpath/store
      data: /var/lib/towpath/linker-a
      http: 0.0.0.0:8088
      signing_key: env:TOWPATH_SIGNING_KEY
      tokens:
        - { name: admin, role: approver, token: "env:TOWPATH_TOKEN" }
        ${WORKER_TOKEN:+- name: worker}
        ${WORKER_TOKEN:+  role: worker}
        ${WORKER_TOKEN:+  token: env:WORKER_TOKEN}
      ${API_TLS_KEY:+http_tls:}
        ${API_TLS_KEY:+certificate: /api.pem}
        ${API_TLS_KEY:+key: /api.key}
  linker-b:
    content: |
      clusters:
        legacy: { bootstrap: "${SOURCE}" }
        towpath: { bootstrap: "broker-1:9092,broker-2:9092,broker-3:9092" }
      store: file:///var/lib/towpath/store
      data: /var/lib/towpath/linker-b
      http: 0.0.0.0:8088
      signing_key: env:TOWPATH_SIGNING_KEY
      tokens:
        - { name: admin, role: approver, token: "env:TOWPATH_TOKEN" }
        ${WORKER_TOKEN:+- name: worker}
        ${WORKER_TOKEN:+  role: worker}
        ${WORKER_TOKEN:+  token: env:WORKER_TOKEN}
      ${API_TLS_KEY:+http_tls:}
        ${API_TLS_KEY:+certificate: /api.pem}
        ${API_TLS_KEY:+key: /api.key}
  worker:
    content: |
      clusters:
        legacy: { bootstrap: "${SOURCE}" }
        towpath: { bootstrap: "broker-1:9092,broker-2:9092,broker-3:9092" }
  api.pem:
    content: ${API_TLS_CERTIFICATE:-unset}
  api.key:
    content: ${API_TLS_KEY:-unset}
