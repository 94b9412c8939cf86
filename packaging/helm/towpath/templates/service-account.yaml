{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "towpath.serviceAccountName" (dict "root" .) }}
  annotations: {{ $account.annotations | default dict | toJson }}
{{- end }}
