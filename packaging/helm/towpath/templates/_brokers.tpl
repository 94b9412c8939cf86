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

{{/*
Takes `root` and `zone`. A broker that fails together with its WAL store cannot be taken over. So if each zone has a store,
the brokers of a zone use that of the next one.
*/}}
{{- define "towpath.walStoreOf" -}}
{{- $stores := .root.Values.walStore }}
{{- if and $stores (kindIs "map" $stores) }}
{{- if or (not .zone) (lt (len $stores) 2) }}
{{- fail "each broker needs a WAL store in another zone; fix: set brokers.zones, and give walStore at least two zones" }}
{{- end }}
{{- $zones := keys $stores | sortAlpha }}
{{- $next := first $zones }}
{{- range reverse $zones }}
{{- if not (has . $.root.Values.brokers.zones) }}
{{- fail (printf "walStore has the unknown zone %s; fix: use the names in brokers.zones, and not the zone IDs" .) }}
{{- end }}
{{- if not (regexMatch "^(s3|gs|az)://." (toString (get $stores .))) }}
{{- fail (printf "all broker pods need the WAL store of %s; fix: set it to s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX" .) }}
{{- end }}
{{- if gt . $.zone }}
{{- $next = . }}
{{- end }}
{{- end }}
{{- get $stores $next }}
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
