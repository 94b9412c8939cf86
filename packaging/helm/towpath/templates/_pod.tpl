{{/* What the pods of the brokers and of the linking service have in common. */}}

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

{{- define "towpath.securityAndSpread" -}}
securityContext:
  runAsNonRoot: true
  seccompProfile: { type: RuntimeDefault }
  {{- /* OpenShift assigns a group from the namespace's range, and rejects any other. */}}
  {{- if not (.root.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
  fsGroup: 10001
  {{- end }}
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
serviceAccountName: {{ $values.serviceAccountName }}
imagePullSecrets: {{ toJson $values.imagePullSecrets }}
enableServiceLinks: false
terminationGracePeriodSeconds: 480
{{ include "towpath.securityAndSpread" . }}
volumes:
  - name: config
    configMap: { name: {{ .root.Release.Name }}-{{ .component }} }
  {{- include "towpath.secrets" . | nindent 2 }}
  {{- with $values.tlsSecret }}
  - name: tls
    secret: { secretName: {{ . }}, defaultMode: 0440 }
  {{- end }}
  - { name: tmp, emptyDir: {} }
{{- end }}

{{- define "towpath.image" -}}
image: {{ required "no image is published; fix: push the release's image to your registry, and set image" .Values.image | quote }}
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
{{- end }}

{{- define "towpath.container" -}}
{{ include "towpath.image" . }}
envFrom: {{ toJson .Values.envFrom }}
volumeMounts:
  - { name: config, mountPath: /etc/towpath, readOnly: true }
  - { name: secrets, mountPath: /run/secrets/towpath, readOnly: true }
  {{- if .Values.tlsSecret }}
  - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
  {{- end }}
  - { name: data, mountPath: /var/lib/towpath }
  - { name: tmp, mountPath: /tmp }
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
