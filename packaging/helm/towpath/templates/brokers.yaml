{{- $part := dict "root" . "component" "broker" "own" .Values.brokers }}
{{- $labels := include "towpath.labels" $part }}
{{- $config := mergeOverwrite (include "towpath.brokerConfig" . | fromYaml) .Values.brokers.config }}
{{- include "towpath.checkStores" (dict "root" . "component" "broker" "file" "broker.yaml" "config" $config) }}
{{- $scheme := hasKey $config "http_tls" | ternary "HTTPS" "HTTP" }}
{{- $external := include "towpath.external" . | fromYaml }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-broker
data:
  broker.yaml: | {{- toPrettyJson $config | nindent 4 }}
  {{- if $external }}
  {{- range $id, $pod := include "towpath.brokerPods" . | fromYaml }}
  {{- $port := include "towpath.externalPort" (dict "external" $external "id" $id) }}
  {{- $advertised := printf "%s:%s" (replace "{id}" $id $external.host) $port }}
  {{- $tls := include "towpath.certificate" $ | fromYaml }}
  {{- $listener := dict "name" "EXTERNAL" "address" "0.0.0.0:9094" "advertised" $advertised "protocol" "SASL_SSL" "tls" $tls }}
  broker-{{ $id }}.yaml: | {{- append $config.listeners $listener | set (deepCopy $config) "listeners" | toPrettyJson | nindent 4 }}
  {{- end }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-brokers
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # Peers must reach a broker while it starts and while it drains.
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: clients, port: 9092 }
    - { name: peers, port: 9093 }
    - { name: http, port: 9644 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-bootstrap
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: clients, port: 9092 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-broker
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- $labels | nindent 6 }}
{{- range $index, $zone := .Values.brokers.zones | default (list "") }}
{{- $checksum := list $config (pick $external "host" "port" "type") | toJson | sha256sum }}
{{- $_ := set $part "zone" $zone }}
{{- $_ := set $part "labels" (dict "towpath/zone-index" (toString $index)) }}
{{- $_ := set $part "annotations" (dict "towpath/config-checksum" $checksum) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ printf "%s-broker-%d" $.Release.Name $index | include "towpath.statefulSetName" }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ $.Release.Name }}-brokers
  replicas: {{ $.Values.brokers.replicas }}
  ordinals: { start: {{ mul 100 $index | add1 }} }
  podManagementPolicy: Parallel
  minReadySeconds: 10
  {{- if include "towpath.hasSeveralZones" $ }}
  # files/rollout.sh replaces the pods. The null removes the default that the API server gave a rolling update.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- else }}
  # These are the defaults. When a zone is added, server-side apply can remove only the fields that the chart has set.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- end }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
      towpath/zone-index: {{ quote $index }}
  template:
    metadata: {{- include "towpath.podMetadata" $part | nindent 6 }}
    spec:
      {{- include "towpath.pod" $part | nindent 6 }}
        - { name: data, emptyDir: {} }
      # A new pod has a new address, and a broker receives partitions as soon as it starts. So the broker waits until the
      # old address has expired in DNS caches. minReadySeconds would come too late for that, and a StatefulSet with
      # parallel pod management ignores it in an update (https://github.com/kubernetes/kubernetes/issues/119234).
      initContainers:
        - name: wait-for-dns
          {{- include "towpath.image" $part | nindent 10 }}
          command: [sleep, {{ dig "dnsCacheSeconds" 65 $.Values.brokers | quote }}]
          resources: {{ toJson $.Values.brokers.resources }}
      containers:
        - name: broker
          args:
            - broker
            - --config=/etc/towpath/broker{{ if $external }}-$(POD_INDEX){{ end }}.yaml
            - --node-id=$(POD_INDEX)
            - --advertise-host=$(POD_NAME).{{ $.Release.Name }}-brokers.{{ include "towpath.domain" $ }}
            {{- with $zone }}
            - --rack={{ . }}
            {{- end }}
            {{- with include "towpath.walStoreOf" $part }}
            - --wal-store={{ . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_INDEX
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            {{- range $.Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: http, containerPort: 9644 }
            {{- if $external }}
            - { name: external, containerPort: 9094 }
            {{- end }}
          resources: {{ toJson $.Values.brokers.resources }}
          {{- include "towpath.container" $part | nindent 10 }}
          {{- include "towpath.probes" $scheme | nindent 10 }}
{{- end }}
