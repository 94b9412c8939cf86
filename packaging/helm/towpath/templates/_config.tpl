{{/* The configuration files, before the user's overrides. */}}

{{- define "towpath.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Takes `root`, `component`, `file`, and `config` with the user's overrides. */}}
{{- define "towpath.checkStores" -}}
{{- range $key, $url := pick .config "store" "wal_store" }}
{{- if not (regexMatch "^(s3|gs|az)://." (toString $url)) }}
{{- fail (printf "all %s pods need the same %s; fix: set it to s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX" $.component $key) }}
{{- end }}
{{- end }}
{{- with lookup "v1" "ConfigMap" .root.Release.Namespace (printf "%s-%s" .root.Release.Name .component) }}
{{- $installed := (get .data $.file | fromYaml).store }}
{{- if ne (trimSuffix "/" $installed) (trimSuffix "/" $.config.store) }}
{{- fail (printf "old and new %s pods would serve different data; fix: keep the store %s, or uninstall the release first" $.component $installed) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "towpath.protocol" -}}
{{ if .Values.tlsSecret }}SASL_SSL{{ else }}SASL_PLAINTEXT{{ end }}
{{- end }}

{{- define "towpath.certificate" -}}
{ certificate: /run/secrets/tls/tls.crt, key: /run/secrets/tls/tls.key }
{{- end }}

{{- define "towpath.login" -}}
protocol: {{ include "towpath.protocol" .root }}
sasl: { mechanism: SCRAM-SHA-512, username: {{ .user }}, password: "file:/run/secrets/towpath/{{ .user }}.password" }
{{- if .root.Values.tlsSecret }}
tls: { ca: /run/secrets/tls/ca.crt }
{{- end }}
{{- end }}

{{/* The upgrade of a release without TLS would otherwise replace a broker by a pod that waits for this Secret. */}}
{{- define "towpath.checkTls" -}}
{{- if and .Values.tlsSecret (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-broker" .Release.Name)) }}
{{- if not (lookup "v1" "Secret" .Release.Namespace .Values.tlsSecret) }}
{{- fail (printf "the Secret %s does not exist; fix: create it, or set tlsSecret to \"\" if this release has no TLS" .Values.tlsSecret) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "towpath.brokerConfig" -}}
{{- include "towpath.checkTls" . -}}
store: {{ quote .Values.store }}
wal: object
{{- if and .Values.walStore (kindIs "string" .Values.walStore) }}
wal_store: {{ quote .Values.walStore }}
{{- end }}
data: /var/lib/towpath/broker
http: 0.0.0.0:9644
listeners:
  {{- range $name, $port := dict "CLIENTS" 9092 "PEERS" 9093 }}
  - name: {{ $name }}
    address: 0.0.0.0:{{ $port }}
    protocol: {{ include "towpath.protocol" $ }}
    {{- if $.Values.tlsSecret }}
    tls: {{ include "towpath.certificate" $ }}
    {{- end }}
  {{- end }}
users:
  {{- range list "admin" "broker" "towpath" }}
  {{ . }}: file:/run/secrets/towpath/{{ . }}.password
  {{- end }}
authorizer: acls
super_users: ["User:admin"]
link_principals: ["User:towpath"]
cluster:
  listener: PEERS
  broker_principals: ["User:broker"]
  security: {{- include "towpath.login" (dict "root" . "user" "broker") | nindent 4 }}
sources: {{ toJson .Values.sources }}
{{- end }}

{{- define "towpath.serviceConfig" -}}
{{- if hasKey .Values.sources "towpath" }}
{{- fail "towpath is the name of the target; fix: rename sources.towpath" }}
{{- end }}
store: {{ quote .Values.store }}
data: /var/lib/towpath/linker
http: 0.0.0.0:8088
{{- if .Values.tlsSecret }}
http_tls: {{ include "towpath.certificate" . }}
{{- end }}
signing_key: file:/run/secrets/towpath/signing.key
tokens:
  {{- range list "operator" "approver" }}
  - { name: {{ . }}, role: {{ . }}, token: "file:/run/secrets/towpath/{{ . }}.token" }
  {{- end }}
  {{- if .Values.viewerToken }}
  - { name: viewer, role: viewer, token: "file:/run/secrets/towpath/viewer.token" }
  {{- end }}
clusters:
  towpath:
    bootstrap: {{ .Release.Name }}-bootstrap.{{ include "towpath.domain" . }}:9092
    security: {{- include "towpath.login" (dict "root" . "user" "towpath") | nindent 6 }}
  {{- range $name, $source := .Values.sources }}
  {{ quote $name }}: {{ toJson $source }}
  {{- end }}
{{- end }}
