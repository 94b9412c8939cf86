{{- if include "towpath.hasSeveralZones" . }}
{{- $name := printf "%s-rollout" .Release.Name }}
{{- $part := dict "root" . "component" "rollout" "own" .Values.rollout }}
{{- $labels := include "towpath.labels" $part }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [list] }
  - { apiGroups: [""], resources: [pods], verbs: [list] }
  {{- /* A rule with an empty list of names would apply to every pod. */}}
  {{- with include "towpath.brokerPods" . | fromYaml | values | sortAlpha }}
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson . }} }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata: {{- include "towpath.podMetadata" $part | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "towpath.placement" $part | nindent 6 }}
      volumes:
        - { name: tmp, emptyDir: {} }
        {{- include "towpath.extraVolumes" $part | indent 8 }}
      containers:
        - name: rollout
          {{- include "towpath.image" $part | nindent 10 }}
          command:
            - bash
            - -c
            - | {{- .Files.Get "files/rollout.sh" | trim | nindent 14 }}
            - rollout.sh
            - app.kubernetes.io/name=towpath,app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/component=broker
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { cpu: 500m, memory: 128Mi }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            {{- include "towpath.extraVolumeMounts" $part | indent 12 }}
{{- end }}
