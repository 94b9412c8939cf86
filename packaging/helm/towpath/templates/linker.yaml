{{- $part := dict "root" . "component" "linker" }}
{{- $labels := include "towpath.labels" $part }}
{{- $config := mergeOverwrite (include "towpath.serviceConfig" . | fromYaml) .Values.linker.config }}
{{- $scheme := hasKey $config "http_tls" | ternary "HTTPS" "HTTP" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-linker
data:
  service.yaml: | {{- toPrettyJson $config | nindent 4 }}
---
# A standby is not ready, so this Service leads to the active linking service.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-linker
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: http, port: 8088 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-linker
spec:
  serviceName: {{ .Release.Name }}-linker
  replicas: {{ .Values.linker.replicas }}
  # An ordered start or a rolling update would wait forever for the standby to become ready.
  podManagementPolicy: Parallel
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "towpath.pod" $part | nindent 6 }}
      containers:
        - name: linker
          args: [serve, --config=/etc/towpath/service.yaml, --standby]
          env: {{ toJson .Values.env }}
          ports:
            - { name: http, containerPort: 8088 }
          resources: {{ toJson .Values.linker.resources }}
          {{- include "towpath.container" . | nindent 10 }}
          {{- include "towpath.probes" $scheme | nindent 10 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{ toJson .Values.linker.volume }}
