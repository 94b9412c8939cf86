{{/* The workers of one linking service. Takes `root`, `linker` (its component), `workers` and `clusters`. */}}
{{- define "towpath.workers" -}}
{{- $values := .root.Values }}
{{- $part := dict "root" .root "component" (printf "worker%s" (trimPrefix "linker" .linker)) "own" .workers }}
{{- $name := printf "%s-%s" .root.Release.Name $part.component }}
{{- $labels := include "towpath.labels" $part }}
{{- $config := toPrettyJson (dict "clusters" .clusters) }}
{{- $_ := set $part "annotations" (dict "checksum/config" (sha256sum $config)) -}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  worker.yaml: | {{- $config | nindent 4 }}
---
# The namespace's default account may have access to the store.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: {{ .workers.replicas }}
  # A rejected worker exits within this time, so most old workers stay until the linking service is upgraded.
  minReadySeconds: 15
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata: {{- include "towpath.podMetadata" $part | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "towpath.placement" $part | nindent 6 }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        - name: secrets
          secret:
            {{- if eq (toString .workers.secret) $values.secret }}
            {{- fail "workers must not get the signing key; fix: set linker.workers.secret to another Secret" }}
            {{- end }}
            secretName: {{ required "workers need a token; fix: set linker.workers.secret (see values.yaml)" .workers.secret }}
            defaultMode: 0440
        - name: tls
          secret:
            secretName: {{ required "workers send their token only over TLS; fix: set tlsSecret" $values.tlsSecret }}
            items: [{ key: ca.crt, path: ca.crt }]
        - { name: tmp, emptyDir: {} }
        {{- include "towpath.extraVolumes" $part | indent 8 }}
      containers:
        - name: worker
          args:
            - worker
            - --config=/etc/towpath/worker.yaml
            - --service=https://{{ .root.Release.Name }}-{{ .linker }}.{{ include "towpath.domain" .root }}:8088
            - --ca=/run/secrets/tls/ca.crt
            - --token=file:/run/secrets/towpath/worker.token
          env: {{ toJson .workers.env }}
          resources: {{ toJson .workers.resources }}
          {{- include "towpath.image" $part | nindent 10 }}
          volumeMounts:
            - { name: config, mountPath: /etc/towpath, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/towpath, readOnly: true }
            - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- include "towpath.extraVolumeMounts" $part | indent 12 }}
{{- end }}
