# Alert rules for Prometheus, explained in docs/monitoring.md. If you change them, run: promtool check rules alerts.yaml
# Each runbook link is the published guide, or else its installed copy on a host with vault-snapshotd.
groups:
  - name: vault-snapshotd
    rules:
      # The most important rule. The metrics already include the schedule and a grace period for retries. This takes
      # the latest due time, because a standby can lag behind, and the shortest grace period, because a new leader
      # extends its own.
      - alert: VaultSnapshotOverdue
        expr: >-
          time() - max by (cluster, destination) (vault_snapshotd_destination_due_timestamp_seconds)
          - min by (cluster, destination) (vault_snapshotd_destination_overdue_timestamp_seconds - vault_snapshotd_destination_due_timestamp_seconds) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'No new Vault snapshot for {{ $labels.cluster }} at {{ $labels.destination }}'
          description: 'The next snapshot of cluster {{ $labels.cluster }} has been overdue at destination {{ $labels.destination }} for {{ $value | humanizeDuration }}. Run "vault-snapshotd status" on the leader to see the cause and the fix.'
          runbook_url: /usr/share/doc/vault-snapshotd/docs/troubleshooting.md#no-new-snapshots
      - alert: VaultSnapshotMissing
        expr: >-
          max by (cluster, destination, topic) (vault_snapshotd_problem{topic=~"missing|damaged", level="failing"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Vault snapshots of {{ $labels.cluster }} are {{ $labels.topic }} at {{ $labels.destination }}'
          description: 'Stored snapshots of cluster {{ $labels.cluster }} are {{ $labels.topic }} at destination {{ $labels.destination }}. Run "vault-snapshotd status" on the leader to see which ones, and the fix.'
          runbook_url: /usr/share/doc/vault-snapshotd/docs/troubleshooting.md#snapshots-are-missing
      # All other problems, even before a snapshot is overdue. Like the daemon, this gives a node an hour to reboot and
      # be unsealed. The nodes are in the description instead of a label, so that they share one alert.
      - alert: VaultSnapshotProblem
        expr: >-
          max by (cluster, destination, topic) (vault_snapshotd_problem
          unless vault_snapshotd_problem{topic=~"missing|damaged", level="failing"}
          unless (vault_snapshotd_problem{topic="vault", level="attention"} unless on (cluster, job, instance) vault_snapshotd_vault_up offset 1h == 0))
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'Problem with the Vault snapshots of {{ $labels.cluster }}: {{ $labels.topic }}'
          description: >-
            Cluster {{ $labels.cluster }} has a problem{{ if $labels.destination }} at destination {{ $labels.destination }}{{ end }} ({{ $labels.topic }}).
            {{- $nodes := printf "vault_snapshotd_problem{cluster=%q, destination=%q, topic=%q}" $labels.cluster $labels.destination $labels.topic | query | sortByLabel "instance" }}
            Run "vault-snapshotd status" on {{ range $index, $node := $nodes }}{{ if $index }} or {{ end }}{{ $node | label "instance" }}{{ else }}each node{{ end }}
            to see the cause and the fix.
          runbook_url: /usr/share/doc/vault-snapshotd/docs/troubleshooting.md
      - alert: VaultSnapshotsStopped
        expr: >-
          sum by (cluster) (vault_snapshotd_leader) == 0 unless on (cluster) vault_snapshotd_standing_in == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'No daemon is taking Vault snapshots of {{ $labels.cluster }}'
          description: 'No daemon of cluster {{ $labels.cluster }} is running on the leader, and no standby stands in. Vault is sealed or has no leader, or the leader''s daemon has stopped or cannot be scraped.'
          runbook_url: /usr/share/doc/vault-snapshotd/docs/troubleshooting.md#no-daemon-is-running
      - alert: VaultSnapshotDrillOverdue
        expr: >-
          time() - max by (cluster) (vault_snapshotd_destination_drill_success_timestamp_seconds) > 35 * 86400
        labels:
          severity: warning
        annotations:
          summary: 'No successful restore drill for {{ $labels.cluster }} in five weeks'
          description: 'The last successful restore drill of cluster {{ $labels.cluster }} was {{ $value | humanizeDuration }} ago.'
          runbook_url: /usr/share/doc/vault-snapshotd/docs/prepare-recovery.md#drill-every-week
      - alert: VaultSnapshotdDown
        expr: >-
          count by (cluster) (group by (cluster, job, instance) (vault_snapshotd_checked_timestamp_seconds)) < max_over_time(count by (cluster) (group by (cluster, job, instance) (vault_snapshotd_checked_timestamp_seconds))[1d:5m])
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'A vault-snapshotd daemon of {{ $labels.cluster }} has stopped reporting'
          description: 'Fewer daemons of cluster {{ $labels.cluster }} are reporting than in the past day: {{ $value }}. If the missing node is or becomes the leader, snapshots stop unless a standby can stand in.'
          runbook_url: /usr/share/doc/vault-snapshotd/docs/troubleshooting.md#no-daemon-is-running
      # A daemon that is still running, but no longer has this cluster in its configuration, does not count.
      - alert: VaultSnapshotdAllDown
        expr: >-
          count by (cluster) (max_over_time(vault_snapshotd_checked_timestamp_seconds[7d]) unless on (job, instance) vault_snapshotd_build_info) unless on (cluster) vault_snapshotd_checked_timestamp_seconds
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'All vault-snapshotd daemons of {{ $labels.cluster }} have stopped reporting'
          description: 'Prometheus no longer receives metrics for cluster {{ $labels.cluster }}, so it is unknown whether there are new snapshots. Daemons that have stopped reporting: {{ $value }}.'
          runbook_url: /usr/share/doc/vault-snapshotd/docs/troubleshooting.md#no-daemon-is-running
      - alert: VaultSnapshotdAbsent
        expr: >-
          absent(vault_snapshotd_build_info)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'No vault-snapshotd daemon reports to Prometheus'
          description: 'Prometheus has no metrics from any vault-snapshotd daemon. Check the targets of the scrape job, then the daemons.'
          runbook_url: /usr/share/doc/vault-snapshotd/docs/troubleshooting.md#no-daemon-is-running
