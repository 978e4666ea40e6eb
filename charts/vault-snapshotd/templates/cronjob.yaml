{{- if has .Values.mode (list "cronjob" "drill") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "snapshotd.name" . }}
  {{- with .Values.commonAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
  labels: {{- include "snapshotd.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.cronjob.schedule | default (eq .Values.mode "drill" | ternary "0 8 * * 1" "0 * * * *") | quote }}
  timeZone: {{ .Values.cronjob.timeZone }}
  suspend: {{ .Values.cronjob.suspend }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  jobTemplate:
    spec:
      # Without a deadline, a job whose pod cannot start would block all later jobs.
      {{- if eq .Values.mode "drill" }}
      activeDeadlineSeconds: {{ include "snapshotd.seconds" "12h" }}
      {{- else }}
      {{- /* The extra hour is for the start of the pod, retries and retention. */}}
      activeDeadlineSeconds: {{ include "snapshotd.seconds" (.Values.config.snapshot_timeout | default "1h") | add 3600 }}
      {{- end }}
      backoffLimit: {{ eq .Values.mode "drill" | ternary 0 3 }}
      template: {{- include "snapshotd.pod" (dict "root" . "args" (eq .Values.mode "drill" | ternary (list "drill" "--scheduled") (list "--once")) "restartPolicy" "Never") | nindent 8 }}
{{- end }}
