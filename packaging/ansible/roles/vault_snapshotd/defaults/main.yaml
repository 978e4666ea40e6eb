---
# Keys that override those in snapshot.json, such as a different "addr" for each node.
vault_snapshotd_settings: {}
