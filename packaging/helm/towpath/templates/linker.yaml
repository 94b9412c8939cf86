{{- $common := omit .Values.linker "additional" }}
{{- $linkers := dict "linker" $common }}
{{- range $name, $own := .Values.linker.additional }}
{{- $_ := set $linkers (printf "linker-%s" $name) (mergeOverwrite (deepCopy $common) (dict "config" (dict "name" (printf "towpath-%s" $name))) ($own | default dict)) }}
{{- end }}
{{- $stores := dict }}
{{- range $component, $linker := $linkers }}
{{- $part := dict "root" $ "component" $component "own" $linker }}
{{- $labels := include "towpath.labels" $part }}
{{- $config := mergeOverwrite (include "towpath.serviceConfig" $ | fromYaml) $linker.config }}
{{- $workers := $linker.workers | default dict }}
{{- if $workers.secret }}
{{- $_ := set $config "tokens" (append $config.tokens (dict "name" "worker" "role" "worker" "token" "file:/run/secrets/towpath/worker.token")) }}
{{- end }}
{{- $store := trimSuffix "/" $config.store }}
{{- if hasKey $stores $store }}
{{- fail (printf "each linking service needs a store of its own; fix: set linker.additional.%s.config.store to another bucket or prefix" (trimPrefix "linker-" $component)) }}
{{- end }}
{{- $_ := set $stores $store true }}
{{- include "towpath.checkStores" (dict "root" $ "component" $component "file" "service.yaml" "config" $config) }}
{{- $scheme := hasKey $config "http_tls" | ternary "HTTPS" "HTTP" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
data:
  service.yaml: | {{- toPrettyJson $config | nindent 4 }}
---
# A standby is not ready, so this Service leads to the active linking service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: http, port: 8088 }
{{- if and (gt (int $linker.replicas) 1) (dig "podDisruptionBudget" true $linker) }}
---
# A standby is never ready, so a budget cannot count it as the replacement of the active service. This one lets a drain evict
# the active service, and protects the standby until a pod is ready again.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
spec:
  minAvailable: 0
  selector:
    matchLabels: {{- $labels | nindent 6 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ printf "%s-%s" $.Release.Name $component | include "towpath.statefulSetName" }}
  {{- if gt (int $linker.replicas) 1 }}
  # Argo CD would report the application as Progressing until the standby is ready.
  annotations: { argocd.argoproj.io/ignore-healthcheck: "true" }
  {{- end }}
spec:
  serviceName: {{ $.Release.Name }}-{{ $component }}
  replicas: {{ $linker.replicas }}
  # An ordered start or a rolling update would wait forever for the standby to become ready.
  podManagementPolicy: Parallel
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata: {{- include "towpath.podMetadata" $part | nindent 6 }}
    spec:
      {{- include "towpath.pod" $part | nindent 6 }}
        {{- if not $linker.volume }}
        - { name: data, emptyDir: {} }
        {{- end }}
      containers:
        - name: linker
          args: [serve, --config=/etc/towpath/service.yaml, --standby]
          env: {{ toJson $.Values.env }}
          ports:
            - { name: http, containerPort: 8088 }
          resources: {{ toJson $linker.resources }}
          {{- include "towpath.container" $part | nindent 10 }}
          {{- include "towpath.probes" $scheme | nindent 10 }}
  {{- with $linker.volume }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{ toJson . }}
  {{- end }}
{{- if gt (int $workers.replicas) 0 }}
{{ include "towpath.workers" (dict "root" $ "linker" $component "workers" $workers "clusters" $config.clusters) }}
{{- end }}
{{- end }}
