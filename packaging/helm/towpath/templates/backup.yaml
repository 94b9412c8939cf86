{{- /* `helm upgrade --reuse-values` does not take the defaults from values.yaml. */}}
{{- $backup := mergeOverwrite (dict "schedule" "0 * * * *") (.Values.backup | default dict) }}
{{- if $backup.to }}
{{- if not (regexMatch "^(s3|gs|az)://." $backup.to) }}
{{- fail "a backup in a folder would be lost with its pod; fix: set backup.to to s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX" }}
{{- end }}
{{- $part := dict "root" . "component" "backup" "own" $backup }}
{{- $labels := include "towpath.labels" $part }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  # A second backup to the same destination would replace the one in progress.
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata: {{- include "towpath.podMetadata" $part | nindent 10 }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ include "towpath.serviceAccountName" $part }}
          {{- include "towpath.placement" $part | nindent 10 }}
          # The environment can name a file of this Secret as a store's credentials.
          volumes: {{- include "towpath.secrets" $part | nindent 12 }}
            {{- include "towpath.extraVolumes" $part | indent 12 }}
          containers:
            - name: backup
              {{- include "towpath.image" $part | nindent 14 }}
              args:
                - broker
                - backup
                - --store={{ .Values.brokers.config.store | default .Values.store }}
                - --to={{ $backup.to }}
                {{- with $backup.keep }}
                - --keep={{ . }}
                {{- end }}
              env: {{ concat (.Values.env | default list) ($backup.env | default list) | default list | toJson }}
              envFrom: {{ toJson .Values.envFrom }}
              resources: {{ $backup.resources | default dict | toJson }}
              volumeMounts:
                - { name: secrets, mountPath: /run/secrets/towpath, readOnly: true }
                {{- include "towpath.extraVolumeMounts" $part | indent 16 }}
{{- end }}
