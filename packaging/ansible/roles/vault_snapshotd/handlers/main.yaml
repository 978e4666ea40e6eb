---
- name: Restart vault-snapshotd
  ansible.builtin.systemd:
    name: vault-snapshotd
    state: restarted
  # A service that was stopped has just started with the new files.
  when: vault_snapshotd_service.status.ActiveState | default('') == 'active'

# The package has run this, too, but Ansible hides its output.
- name: Report denied access
  ansible.builtin.command: sh /usr/share/vault-snapshotd/report-denied-access.sh
  changed_when: false
