---
argument_specs:
  main:
    short_description: Install, configure and start vault-snapshotd
    options:
      vault_snapshotd_package:
        description: Absolute path of the deb or the rpm on the control node.
        type: path
        required: true
      vault_snapshotd_files:
        description: Absolute path of the directory on the control node that "vault-snapshotd init --out" has written.
        type: path
        required: true
      # vault_snapshotd_settings is not listed, because a failed validation would print its secrets.
