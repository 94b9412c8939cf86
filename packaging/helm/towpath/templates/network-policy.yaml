{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $release := dict "app.kubernetes.io/name" "towpath" "app.kubernetes.io/instance" .Release.Name }}
# Only incoming connections are restricted, because the chart does not know the addresses of the store and the sources.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels: {{ toJson $release }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{ toJson $release }}
    {{- range $key, $ports := dict "clients" (list 9092) "external" (list 9094) "operators" (list 8088 9644) }}
    - ports:
        {{- range $ports }}
        - port: {{ . }}
        {{- end }}
      {{- with get $policy $key }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
{{- end }}
