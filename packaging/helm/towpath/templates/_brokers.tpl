{{/* The brokers of a release, and their addresses outside Kubernetes. */}}

{{- define "towpath.hasSeveralZones" -}}
{{ if gt (len (.Values.brokers.zones | default list)) 1 }}true{{ end }}
{{- end }}

{{/* The name of each broker's pod, by broker ID. */}}
{{- define "towpath.brokerPods" -}}
{{- if and (include "towpath.hasSeveralZones" .) (gt (int .Values.brokers.replicas) 100) }}
{{- fail "two zones would share broker IDs; fix: set brokers.replicas to at most 100" }}
{{- end }}
{{- range $index, $zone := .Values.brokers.zones | default (list "") }}
{{- range until (int $.Values.brokers.replicas) }}
{{- $id := mul 100 $index | add 1 . }}
"{{ $id }}": {{ $.Release.Name }}-broker-{{ $index }}-{{ $id }}
{{- end }}
{{- end }}
{{- end }}

{{/* The section `external` with its defaults, which `helm upgrade --reuse-values` does not take from values.yaml. */}}
{{- define "towpath.external" -}}
{{- $external := mergeOverwrite (dict "type" "LoadBalancer" "port" 9094) (.Values.external | default dict) }}
{{- if $external.host }}
{{- if not .Values.tlsSecret }}
{{- fail "records would leave Kubernetes unencrypted; fix: set tlsSecret, with a certificate that covers external.host" }}
{{- else if not (has $external.type (list "LoadBalancer" "NodePort")) }}
{{- fail "external.type is not supported; fix: set it to LoadBalancer or NodePort" }}
{{- else if and (eq $external.type "LoadBalancer") (not (contains "{id}" $external.host)) }}
{{- fail "each broker's load balancer needs its own name; fix: put {id} in external.host, as in kafka-{id}.example.com" }}
{{- else if and (eq $external.type "NodePort") (eq (int $external.port) 9094) }}
{{- fail "the default port is not a node port; fix: set external.port, for example to 30000" }}
{{- end }}
{{- toYaml $external }}
{{- end }}
{{- end }}

{{/* Takes `external`, and `id`, which is a broker ID or "bootstrap". */}}
{{- define "towpath.externalPort" -}}
{{ add .external.port (and (eq .external.type "NodePort") (ne .id "bootstrap") | ternary .id 0) }}
{{- end }}
