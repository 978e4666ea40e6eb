{{- if and (include "snapshotd.claim" .) (not .Values.persistence.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "snapshotd.claim" . }}
  labels: {{- include "snapshotd.labels" . | nindent 4 }}
  annotations:
    # `helm uninstall` and Argo CD keep the volume, and a new release with the same name reuses it.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    {{- with omit .Values.commonAnnotations "helm.sh/resource-policy" "argocd.argoproj.io/sync-options" }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.persistence.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources: { requests: { storage: {{ .Values.persistence.size }} } }
{{- end }}
