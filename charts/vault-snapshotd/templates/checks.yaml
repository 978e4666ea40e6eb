{{- /* `check` applies the daemon's rules, which a valid configuration for drills or the watcher can break. */}}
{{- if not (has .Values.mode (list "drill" "watch")) }}
{{- $offline := list "check" "--offline" }}
{{- $checks := list }}
{{- /* A running daemon ignores an invalid configuration and stays ready, so `helm upgrade --wait` would not notice it. */}}
{{- if .Values.checkAfterUpgrade }}
  {{- $checks = append $checks (dict "name" "check" "hook" "post-upgrade" "args" $offline "delete" "before-hook-creation,hook-succeeded") }}
{{- end }}
{{- /* A sidecar uses the identity of Vault's pods, which the test pod does not have. */}}
{{- $args := has .Values.mode (list "deployment" "cronjob") | ternary (list "check") $offline }}
{{- $checks = append $checks (dict "name" "test" "hook" "test" "args" $args "delete" "before-hook-creation") }}
{{- range $checks }}
{{- $pod := include "snapshotd.pod" (dict "root" $ "task" "check" "args" .args "restartPolicy" "Never") | fromYaml }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "snapshotd.name" $ }}-{{ .name }}
  labels: {{- merge dict $pod.metadata.labels $.Values.commonLabels | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-delete-policy: {{ .delete }}
    {{- with merge dict $.Values.podAnnotations $.Values.commonAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- toYaml $pod.spec | nindent 2 }}
{{- end }}
{{- end }}
