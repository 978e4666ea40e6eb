{{- if and .Values.serviceAccount.create (ne .Values.mode "sidecar") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "snapshotd.serviceAccount" . }}
  labels: {{- include "snapshotd.labels" . | nindent 4 }}
  {{- with merge dict .Values.serviceAccount.annotations .Values.commonAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
