{{- if has .Values.mode (list "deployment" "watch") }}
{{- $ports := print (include "snapshotd.port" .) "\nreadinessProbe:\n  " (include "snapshotd.probe" .) }}
{{- /* This is not a StatefulSet, because that does not reschedule a pod from a failed node until the node is removed. */}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "snapshotd.name" . }}
  {{- with .Values.commonAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
  labels: {{- include "snapshotd.labels" . | nindent 4 }}
spec:
  replicas: 1
  # A rolling update would briefly run two daemons.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- include "snapshotd.selector" . | nindent 6 }}
  template: {{- include "snapshotd.pod" (dict "root" . "args" (eq .Values.mode "watch" | ternary (list "watch") list) "restartPolicy" "Always" "ports" $ports) | nindent 4 }}
{{- end }}
