{{/* What the pods of all workloads have in common. */}}

{{- define "towpath.labels" -}}
app.kubernetes.io/name: towpath
app.kubernetes.io/instance: {{ quote .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{/* Kubernetes accepts a longer name, but then creates no pods (https://github.com/kubernetes/kubernetes/issues/64023). */}}
{{- define "towpath.statefulSetName" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,50}[a-z0-9]$" .) }}
{{- fail (printf "%s cannot name pods and Services; fix: choose names that make it start with a letter, and have at most 52 lowercase letters, digits and hyphens" .) }}
{{- end }}
{{- . }}
{{- end }}

{{/*
The usual settings of a workload's pods. Takes `root`, `component` and `own`, which is the workload's section. That section
overrides the top level, but workers and the rollout inherit only where they run, because the rest can give access to the store.
*/}}
{{- define "towpath.podSettings" -}}
{{- $placement := list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- $all := concat $placement (list "podLabels" "podAnnotations" "topologySpreadConstraints" "podSecurityContext" "securityContext" "extraVolumes" "extraVolumeMounts") }}
{{- $usesStore := not (regexMatch "^(worker|rollout)" .component) }}
{{- $settings := dict }}
{{- range $key := $all }}
{{- if and (get $.root.Values $key) (or $usesStore (has $key $placement) (hasSuffix "ecurityContext" $key)) }}
{{- $_ := set $settings $key (get $.root.Values $key | deepCopy) }}
{{- end }}
{{- with get ($.own | default dict) $key }}
{{- $_ := mergeOverwrite $settings (dict $key .) }}
{{- end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* Also takes the chart's own further `labels` and `annotations`, which the user cannot replace. */}}
{{- define "towpath.podMetadata" -}}
{{- $settings := include "towpath.podSettings" . | fromJson }}
{{- $labels := dict }}
{{- range $name, $value := merge (include "towpath.labels" . | fromYaml) (.labels | default dict) ($settings.podLabels | default dict) }}
{{- $_ := set $labels $name (toString $value) }}
{{- end -}}
labels: {{ toJson $labels }}
{{- $annotations := dict }}
{{- range $name, $value := merge dict (.annotations | default dict) ($settings.podAnnotations | default dict) }}
{{- $_ := set $annotations $name (toString $value) }}
{{- end }}
{{- with $annotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Where and as whom the pods run. Also takes the `zone` of brokers. */}}
{{- define "towpath.placement" -}}
{{- $settings := include "towpath.podSettings" . | fromJson }}
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* OpenShift assigns a group from the namespace's range, and rejects any other. */}}
{{- if not (.root.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
{{- $_ := set $context "fsGroup" 10001 }}
{{- end -}}
imagePullSecrets: {{ toJson .root.Values.imagePullSecrets }}
enableServiceLinks: false
securityContext: {{- mergeOverwrite $context ($settings.podSecurityContext | default dict) | toYaml | nindent 2 }}
{{- $nodes := $settings.nodeSelector | default dict }}
{{- with .zone }}
{{- $_ := set $nodes "topology.kubernetes.io/zone" . }}
{{- end }}
{{- with $nodes }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- range $key, $value := pick $settings "tolerations" "affinity" "priorityClassName" "topologySpreadConstraints" }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- if not $settings.topologySpreadConstraints }}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "towpath.labels" . | nindent 8 }}
  {{- if and (ne .component "broker") (include "towpath.hasSeveralZones" .root) }}
  # Any constraint disables the scheduler's default one for zones, and a standby's volume keeps it in its first zone.
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "towpath.labels" . | nindent 8 }}
  {{- end }}
{{- end }}
{{- end }}

{{/* These two continue a list. */}}
{{- define "towpath.extraVolumes" -}}
{{- range (include "towpath.podSettings" . | fromJson).extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "towpath.extraVolumeMounts" -}}
{{- range (include "towpath.podSettings" . | fromJson).extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The service account that gives a workload access to the store. */}}
{{- define "towpath.serviceAccountName" -}}
{{- $created := and (dig "create" false (.root.Values.serviceAccount | default dict)) (eq .root.Values.serviceAccountName "default") }}
{{- get (.own | default dict) "serviceAccountName" | default ($created | ternary .root.Release.Name .root.Values.serviceAccountName) }}
{{- end }}

{{/*
The main Secret, without the keys of other components. The Secret can have further keys, so its own source cannot list
`items`. A later source replaces the files of an earlier one, here by the pod's name.
*/}}
{{- define "towpath.secrets" -}}
{{- $values := .root.Values }}
{{- $ofService := list "signing.key" "approver.token" "operator.token" "viewer.token" "worker.token" }}
{{- $ofBrokers := list "admin.password" "broker.password" }}
{{- $hidden := $ofBrokers }}
{{- $own := $values.linker }}
{{- if eq .component "broker" }}
{{- $hidden = $ofService }}
{{- $own = $values.brokers }}
{{- else if eq .component "backup" }}
{{- $hidden = concat $ofService $ofBrokers (list "towpath.password") }}
{{- $own = $values.backup }}
{{- end -}}
- name: secrets
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ required "the pods need passwords; fix: set secret (see values.yaml)" $values.secret }}
      - downwardAPI:
          items:
            {{- range $hidden }}
            {{- if not (contains (printf "/run/secrets/towpath/%s" .) (toJson (list $own $values.sources))) }}
            - { path: {{ . }}, fieldRef: { fieldPath: metadata.name } }
            {{- end }}
            {{- end }}
{{- end }}

{{/* Ends with the list of volumes, so that a pod can append to it. */}}
{{- define "towpath.pod" -}}
{{- $values := .root.Values -}}
serviceAccountName: {{ include "towpath.serviceAccountName" . }}
terminationGracePeriodSeconds: 480
{{ include "towpath.placement" . }}
volumes:
  - name: config
    configMap: { name: {{ .root.Release.Name }}-{{ .component }} }
  {{- include "towpath.secrets" . | nindent 2 }}
  {{- with $values.tlsSecret }}
  - name: tls
    secret: { secretName: {{ . }}, defaultMode: 0440 }
  {{- end }}
  - { name: tmp, emptyDir: {} }
  {{- include "towpath.extraVolumes" . | indent 2 }}
{{- end }}

{{- define "towpath.image" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
image: {{ required "no image is published; fix: push the release's image to your registry, and set image" .root.Values.image | quote }}
{{- with .root.Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext: {{ (include "towpath.podSettings" . | fromJson).securityContext | default dict | mergeOverwrite $context | toJson }}
{{- end }}

{{- define "towpath.container" -}}
{{ include "towpath.image" . }}
envFrom: {{ toJson .root.Values.envFrom }}
volumeMounts:
  - { name: config, mountPath: /etc/towpath, readOnly: true }
  - { name: secrets, mountPath: /run/secrets/towpath, readOnly: true }
  {{- if .root.Values.tlsSecret }}
  - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
  {{- end }}
  - { name: data, mountPath: /var/lib/towpath }
  - { name: tmp, mountPath: /tmp }
  {{- include "towpath.extraVolumeMounts" . | indent 2 }}
{{- end }}

{{/* Takes the scheme. */}}
{{- define "towpath.probes" -}}
startupProbe:
  httpGet: { path: /healthz, port: http, scheme: {{ . }} }
  periodSeconds: 2
  failureThreshold: 300
livenessProbe:
  httpGet: { path: /healthz, port: http, scheme: {{ . }} }
  timeoutSeconds: 5
readinessProbe:
  httpGet: { path: /readyz, port: http, scheme: {{ . }} }
  periodSeconds: 2
{{- end }}
