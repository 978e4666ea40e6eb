# Values for the chart. Change the image, the client ID that role.sh prints, the account and the container.
image: { repository: registry.example.com/vault-snapshotd }
serviceAccount:
  annotations: { azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000000 }
podLabels: { azure.workload.identity/use: 'true' }
config:
  azure_storage: { account_name: vaultsnapshots, container_name: snapshots, prefix: prod }
