---
- name: Restart vault-snapshotd
  ansible.builtin.systemd:
    name: vault-snapshotd
    state: restarted
  # A service that was stopped has just started with the new files.
  when: vault_snapshotd_service.status.ActiveState | default('') == 'active'
