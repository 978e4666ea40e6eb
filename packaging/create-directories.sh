# Creates the service's directories. install.sh, the deb and the rpm run this once the user exists.

# The daemon and the timer start in this directory. It keeps a group that "init" has chosen, and any access that an
# operator has granted, because the old agent's unit can depend on both.
directory=/etc/vault-snapshotd
[ -d $directory ] || install -d -m 0750 $directory
[ "$(stat -L -c %g $directory)" != 0 ] || chgrp vault-snapshotd $directory
chmod g+rx $directory
# Version 2.5.0 left an ACL that locks the group out, and chmod cannot change that. Not every host has setfacl, so this
# uses systemd-tmpfiles. If the file system has no ACLs, there is nothing to repair.
echo "a+ $directory - - - - g::rx" | systemd-tmpfiles --create - 2>/dev/null

# This is the directory for local snapshots. An existing one keeps its owner and mode.
[ -e /var/backups/vault-snapshotd ] ||
  install -d -m 0700 -o vault-snapshotd -g vault-snapshotd /var/backups/vault-snapshotd
# Vault's packages create this directory, but OpenBao's do not. An existing one keeps its owner and mode.
[ -d /etc/vault.d ] || install -d -m 0755 /etc/vault.d
