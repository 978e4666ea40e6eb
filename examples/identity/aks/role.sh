# Lets the daemon on AKS store snapshots in a blob container, and prints the client ID for values.yaml.
# Change the four variables below. The cluster needs the OIDC issuer and workload identity.
# A new role takes time to propagate, so if the last command cannot find it, retry after a minute.
group=vault
cluster=production
account=vaultsnapshots
container=snapshots

set -eu
storage=$(az storage account show --resource-group "$group" --name "$account" --query id --output tsv)
issuer=$(az aks show --resource-group "$group" --name "$cluster" --query oidcIssuerProfile.issuerUrl --output tsv)

az identity create --resource-group "$group" --name vault-snapshotd --query clientId --output tsv
az identity federated-credential create --output none --resource-group "$group" --identity-name vault-snapshotd --name "$cluster" \
  --issuer "$issuer" --subject system:serviceaccount:vault:vault-snapshotd --audiences api://AzureADTokenExchange
identity=$(az identity show --resource-group "$group" --name vault-snapshotd --query principalId --output tsv)

blobs=Microsoft.Storage/storageAccounts/blobServices/containers/blobs
role=$(az role definition create --query id --output tsv --role-definition "{
  \"Name\": \"Vault snapshots\",
  \"AssignableScopes\": [\"${storage%/providers/*}\"],
  \"DataActions\": [\"$blobs/read\", \"$blobs/write\", \"$blobs/delete\"]
}")
az role assignment create --output none --assignee-object-id "$identity" --assignee-principal-type ServicePrincipal --role "$role" \
  --scope "$storage/blobServices/default/containers/$container"
