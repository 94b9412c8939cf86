{{- $part := dict "root" . "component" "broker" }}
{{- $labels := include "towpath.labels" $part }}
{{- $config := mergeOverwrite (include "towpath.brokerConfig" . | fromYaml) .Values.brokers.config }}
{{- $scheme := hasKey $config "http_tls" | ternary "HTTPS" "HTTP" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-broker
data:
  broker.yaml: | {{- toPrettyJson $config | nindent 4 }}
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
  selector:
    matchLabels: {{- $labels | nindent 6 }}
{{- range $index, $zone := .Values.brokers.zones | default (list "") }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-broker-{{ $index }}
spec:
  serviceName: {{ $.Release.Name }}-brokers
  replicas: {{ $.Values.brokers.replicas }}
  ordinals: { start: {{ mul 100 $index | add1 }} }
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- $labels | nindent 6 }}
      towpath/zone-index: {{ quote $index }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
        towpath/zone-index: {{ quote $index }}
      annotations:
        towpath/config-checksum: {{ toJson $config | sha256sum | quote }}
    spec:
      {{- include "towpath.pod" $part | nindent 6 }}
        - { name: data, emptyDir: {} }
      {{- with $zone }}
      nodeSelector: { topology.kubernetes.io/zone: {{ quote . }} }
      {{- end }}
      containers:
        - name: broker
          args:
            - broker
            - --config=/etc/towpath/broker.yaml
            - --node-id=$(POD_INDEX)
            - --advertise-host=$(POD_NAME).{{ $.Release.Name }}-brokers.{{ include "towpath.domain" $ }}
            {{- with $zone }}
            - --rack={{ . }}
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
          resources: {{ toJson $.Values.brokers.resources }}
          {{- include "towpath.container" $ | nindent 10 }}
          {{- include "towpath.probes" $scheme | nindent 10 }}
{{- end }}
