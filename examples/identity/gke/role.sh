# Lets the daemon on GKE store snapshots in a bucket. The cluster needs Workload Identity Federation.
# Change the two variables below.
project=acme
bucket=acme-vault-snapshots

set -eu
number=$(gcloud projects describe "$project" --format='value(projectNumber)')
gcloud iam roles create vaultSnapshots --project="$project" --stage=GA \
  --permissions=storage.objects.create,storage.objects.get,storage.objects.list,storage.objects.delete
gcloud storage buckets add-iam-policy-binding "gs://$bucket" --role="projects/$project/roles/vaultSnapshots" \
  --member="principal://iam.googleapis.com/projects/$number/locations/global/workloadIdentityPools/$project.svc.id.goog/subject/ns/vault/sa/vault-snapshotd"
