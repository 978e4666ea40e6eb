# Prints the error and its fix for each unit that cannot read its configuration, and then exits with 1. Up to version
# 2.5.0, the units granted themselves that access at each start. Every upgrade runs this after it has restarted them.

status=0

# Prints the message $1 if the output $2 is about denied access.
report() {
  case $2 in *'permission denied'*) printf '%s\n%s\n' "$1" "$2" >&2 && status=1 ;; esac
}

for unit in vault-snapshotd.service vault-snapshotd-watch.service; do
  # A disabled unit can still show a failure from long ago.
  systemctl --quiet is-enabled $unit || continue
  systemctl --quiet is-failed $unit || continue
  journalctl --sync
  invocation=$(systemctl show --value --property=InvocationID $unit)
  log=$(journalctl --output=cat "_SYSTEMD_INVOCATION_ID=$invocation")
  report "$unit is stopped. Fix this error, then run \"systemctl start $unit\":" "$log"
done

# A timer starts even if its service cannot, so there is no error in the journal yet.
if systemctl --quiet is-active vault-snapshotd-once.timer; then
  output=$(vault-snapshotd check --offline 2>&1) ||
    report 'vault-snapshotd-once.timer cannot take snapshots until you fix this error:' "$output"
fi

exit $status
