# deployment: one daemon for the whole cluster.
# cronjob: a job for each snapshot, without a daemon.
# sidecar: only the configuration. The chart prints how to run the daemon next to each node.
# watch: monitors snapshots from another Kubernetes cluster (docs/watch.md).
# drill: tests a restore in an isolated server (docs/drill.md).
mode: deployment

# Replace the name of the chart, or the whole name of all objects.
nameOverride: ''
fullnameOverride: ''
# For all objects.
commonLabels: {}

image:
  # Where you have pushed the image. docs/kubernetes.md shows how to build it.
  repository: ''
  # Default: the version of the chart.
  tag: ''
  pullPolicy: IfNotPresent
imagePullSecrets: []

# See docs/config.md. At least one destination is required. By default, the daemon uses http://vault-active:8200, or as a sidecar, the
# node in its pod. It logs in with Kubernetes auth and the role vault-snapshotd.
config: {}

cronjob:
  # Default: every hour. For drills, Mondays at 08:00.
  schedule: ''
  timeZone: Etc/UTC

# A container beside each node that fills a new, empty cluster from the latest snapshot (docs/kubernetes.md). The chart prints
# how to add it to the Vault or OpenBao chart.
bootstrap:
  enabled: false
  # The URLs of all nodes, such as http://vault-0.vault-internal:8200. The first one creates the cluster.
  peers: []

# For the mode drill.
drill:
  # The image of your servers, such as hashicorp/vault:1.21 or openbao/openbao:2.7, and the binary in it.
  serverImage: ''
  serverProgram: /bin/vault
  # The `seal` stanza of your servers, if they use auto-unseal.
  seal: ''
  # Where the audit devices of the cluster write. The isolated server has empty directories there.
  auditDirs: [/vault/audit, /openbao/audit, /var/log]

serviceAccount:
  create: true
  name: ''
  # For the identity of a cloud, such as eks.amazonaws.com/role-arn.
  annotations: {}

podAnnotations: {}
# For example azure.workload.identity/use: "true".
podLabels: {}

securityContext:
  pod:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  container:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: { drop: [ALL] }

# What the daemon remembers, and its temporary copies of snapshots. `helm uninstall` leaves the volume.
persistence:
  # false: use an emptyDir. Then each new pod has to read the facts about all snapshots again.
  enabled: true
  # Use this PersistentVolumeClaim instead of creating one.
  existingClaim: ''
  # Default: the default storage class of the cluster.
  storageClass: ''
  # Enough for several snapshots. Also limits an emptyDir.
  size: 10Gi

# Name and value, like in the charts of Vault and OpenBao. A list or an object becomes JSON.
extraEnvironmentVars: {}
# Each with envName, secretName and secretKey. Any key of `config` can come from a Secret, for example the bucket:
# - { envName: VAULT_SNAPSHOTD_AWS_STORAGE_S3_BUCKET, secretName: bucket, secretKey: name }
extraSecretEnvironmentVars: []
extraVolumes: []
extraVolumeMounts: []

resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 512Mi }
priorityClassName: ''
nodeSelector: {}
tolerations: []
affinity: {}

# For the Prometheus operator. As a sidecar, the daemon gets a PodMonitor.
serviceMonitor:
  enabled: false
  interval: 60s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

# Allows only connections to DNS, to these addresses and, for metrics, from these pods.
networkPolicy:
  enabled: false
  # Rules as in a NetworkPolicy: Vault and the destinations.
  egress: []
  # Which pods can read the metrics, as in a NetworkPolicy. Default: all.
  from: []
