{{- with $external := include "towpath.external" . | fromYaml }}
{{- range $id, $pod := set (include "towpath.brokerPods" $ | fromYaml) "bootstrap" "" }}
{{- $port := include "towpath.externalPort" (dict "external" $external "id" $id) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-external-{{ $id }}
  labels: {{- include "towpath.labels" (dict "root" $ "component" "external") | nindent 4 }}
  annotations: {{ $external.annotations | default dict | toJson | replace "{id}" $id }}
spec:
  type: {{ $external.type }}
  selector: {{- include "towpath.labels" (dict "root" $ "component" "broker") | nindent 4 }}
    {{- with $pod }}
    statefulset.kubernetes.io/pod-name: {{ . }}
  # A broker owns partitions before its first readiness probe, and while it drains.
  publishNotReadyAddresses: true
    {{- end }}
  ports:
    - name: external
      port: {{ $port }}
      # The name excludes the pods that a rolling update has not yet given this listener.
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
  {{- with $external.spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}
