{{- define "snapshotd.chartName" -}}
{{- .Values.nameOverride | default .Chart.Name | trunc 50 | trimSuffix "-" }}
{{- end }}

{{- define "snapshotd.name" -}}
{{- $chart := include "snapshotd.chartName" . }}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (print .Release.Name "-" $chart) }}
{{- .Values.fullnameOverride | default $name | trunc 50 | trimSuffix "-" }}
{{- end }}

{{- define "snapshotd.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "snapshotd.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{- define "snapshotd.selector" -}}
app.kubernetes.io/name: {{ include "snapshotd.chartName" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The pods of recoveries and checks have their own labels, so that Services and controllers do not select them. */}}
{{- define "snapshotd.recoverySelector" -}}
app.kubernetes.io/name: {{ include "snapshotd.chartName" . }}-recovery
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "snapshotd.labels" -}}
{{ include "snapshotd.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "snapshotd.image" -}}
{{ include "snapshotd.taggedImage" . }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{- define "snapshotd.taggedImage" -}}
{{ required "image.repository is missing: build the image, push it to your registry (docs/kubernetes.md), and set its name" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* Converts a duration such as "1h30m" to whole seconds. Units below a millisecond are ignored. */}}
{{- define "snapshotd.seconds" -}}
{{- $secondsPerUnit := dict "ms" 0.001 "s" 1 "m" 60 "h" 3600 "d" 86400 "w" 604800 }}
{{- $seconds := 0 }}
{{- range regexFindAll "[0-9.]+(ms|[smhdw])" (toString .) -1 }}
  {{- $unit := regexFind "[a-z]+" . }}
  {{- $seconds = mulf (trimSuffix $unit .) (get $secondsPerUnit $unit) | addf $seconds }}
{{- end }}
{{- int $seconds }}
{{- end }}

{{/* The scheme of the status and metrics port. */}}
{{- define "snapshotd.scheme" -}}
{{ if (.Values.config.listen).tls }}https{{ else }}http{{ end }}
{{- end }}

{{- define "snapshotd.probe" -}}
httpGet: { path: /-/healthy, port: snapshots, scheme: {{ include "snapshotd.scheme" . | upper }} }
{{- end }}

{{/* A service account token with its own audience, for the login to Vault. */}}
{{- define "snapshotd.tokenVolume" -}}
{ name: snapshotd-token, projected: { sources: [{ serviceAccountToken: { audience: {{ quote . }}, path: token } }] } }
{{- end }}

{{/* The status and metrics port, and the liveness probe. In a sidecar, the port name must not clash with Vault's. */}}
{{- define "snapshotd.port" -}}
ports: [{ name: snapshots, containerPort: 9217 }]
livenessProbe:
  {{ include "snapshotd.probe" . }}
  periodSeconds: 30
  failureThreshold: 10
{{- end }}

{{- define "snapshotd.env" }}
{{- range $name, $value := .extraEnvironmentVars }}
- name: {{ $name }}
  value: {{ or (kindIs "map" $value) (kindIs "slice" $value) | ternary (toJson $value) $value | quote }}
{{- end }}
{{- range .extraSecretEnvironmentVars }}
- name: {{ .envName }}
  valueFrom: { secretKeyRef: { name: {{ .secretName }}, key: {{ .secretKey }} } }
{{- end }}
{{- end }}

{{/* The name of the PersistentVolumeClaim for the state directory. Drills and sidecars have none. */}}
{{- define "snapshotd.claim" -}}
{{- if and .Values.persistence.enabled (has .Values.mode (list "deployment" "cronjob" "watch")) }}
{{- .Values.persistence.existingClaim | default (include "snapshotd.name" .) }}
{{- end }}
{{- end }}

{{/* The pod template for the daemon, the watcher, the jobs and, with `task`, a "recovery" or a "check". `args` is a list. */}}
{{- define "snapshotd.pod" -}}
{{- $root := .root -}}
{{- $isTask := hasKey . "task" -}}
{{- with $root.Values -}}
metadata:
  labels: {{- include (ternary "snapshotd.recoverySelector" "snapshotd.selector" $isTask) $root | nindent 4 }}
    {{- with .podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with .podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if not $isTask }}
  # The daemon recognizes its snapshots by this name.
  hostname: {{ include "snapshotd.name" $root }}
  {{- end }}
  {{- if ne .mode "sidecar" }}
  serviceAccountName: {{ include "snapshotd.serviceAccount" $root }}
  {{- end }}
  restartPolicy: {{ $.restartPolicy }}
  terminationGracePeriodSeconds: 120
  {{- with .priorityClassName }}
  priorityClassName: {{ . }}
  {{- end }}
  securityContext: {{- toYaml .securityContext.pod | nindent 4 }}
  {{- with .imagePullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if and (eq .mode "drill") (ne (get $ "task") "check") }}
  {{- if semverCompare "<1.29.0-0" $root.Capabilities.KubeVersion.Version }}{{ fail "mode drill needs Kubernetes 1.29 or newer: the temporary server is a sidecar" }}{{ end }}
  initContainers:
    # The empty server that the snapshot is restored into. Kubernetes stops it when the main container exits.
    - name: server
      restartPolicy: Always
      image: {{ required "drill.serverImage is missing: set it to the image of your servers, such as hashicorp/vault:2.0" .drill.serverImage }}
      # If the node runs out of memory, the kernel must kill this server before a live one.
      command: [/bin/sh, -c, 'echo 1000 >/proc/self/oom_score_adj; exec "$0" "$@"']
      args: [{{ .drill.serverProgram }}, server, -config=/etc/vault.d/server.hcl]
      env:
        - { name: HOME, value: /run/drill }
        - { name: TMPDIR, value: /run/drill }
        # A single node does not need autopilot, and a restore that interrupts autopilot can hang.
        - { name: VAULT_RAFT_AUTOPILOT_DISABLE, value: '1' }
        - { name: BAO_RAFT_AUTOPILOT_DISABLE, value: '1' }
        # More frequent garbage collection saves memory during the restore.
        - { name: GOGC, value: '20' }
        {{- with include "snapshotd.env" .drill }}{{ . | trim | nindent 8 }}{{ end }}
      {{- with .drill.envFrom }}
      envFrom: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext: {{- toYaml .securityContext.container | nindent 8 }}
      resources: {{- toYaml .resources | nindent 8 }}
      volumeMounts:
        - { name: drill, mountPath: /run/drill }
        - { name: server, mountPath: /etc/vault.d, readOnly: true }
        {{- range $at, $path := .drill.auditDirs }}
        - { name: audit-{{ $at }}, mountPath: {{ $path }} }
        {{- end }}
        {{- with .drill.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- end }}
  containers:
    - name: {{ $.task | default "vault-snapshotd" }}
      image: {{ include "snapshotd.image" $root }}
      imagePullPolicy: {{ .image.pullPolicy }}
      {{- with $.args }}
      args: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "snapshotd.env" . }}
      env: {{- . | trim | nindent 8 }}
      {{- end }}
      {{- with .envFrom }}
      envFrom: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $.ports }}{{ . | nindent 6 }}{{ end }}
      securityContext: {{- toYaml .securityContext.container | nindent 8 }}
      resources: {{- toYaml .resources | nindent 8 }}
      volumeMounts:
        - { name: state, mountPath: /var/lib/vault-snapshotd }
        - { name: config, mountPath: /etc/vault.d, readOnly: true }
        {{- if .serviceAccount.audience }}
        - { name: snapshotd-token, mountPath: /run/secrets/vault-login, readOnly: true }
        {{- end }}
        {{- with .extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - name: state
      {{- with $isTask | ternary "" (include "snapshotd.claim" $root) }}
      persistentVolumeClaim: { claimName: {{ . }} }
      {{- else }}
      emptyDir: { sizeLimit: {{ .persistence.size }} }
      {{- end }}
    - name: config
      secret: { secretName: {{ include "snapshotd.name" $root }}, defaultMode: 0440, items: [{ key: {{ $.config | default "snapshot.json" }}, path: snapshot.json }] }
    {{- if eq .mode "drill" }}
    - name: drill
      emptyDir: { sizeLimit: {{ .persistence.size }} }
    - name: server
      secret: { secretName: {{ include "snapshotd.name" $root }}, defaultMode: 0440, items: [{ key: {{ $isTask | ternary "recovery-server.hcl" "server.hcl" }}, path: server.hcl }] }
    {{- range $at, $path := .drill.auditDirs }}
    - name: audit-{{ $at }}
      emptyDir: {}
    {{- end }}
    {{- end }}
    {{- with .serviceAccount.audience }}
    - {{ include "snapshotd.tokenVolume" . }}
    {{- end }}
    {{- with .extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with .nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if .affinity }}
  affinity: {{- toYaml .affinity | nindent 4 }}
  {{- else if $isTask }}
  # Prefer the daemon's node, because most volumes can only be attached to one node at a time.
  affinity:
    podAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector: { matchLabels: {{ include "snapshotd.selector" $root | fromYaml | toJson }} }
  {{- end }}
{{- end }}
{{- end }}
