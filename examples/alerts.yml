# Alerts for Prometheus on anchor's own metrics. The job's name, "anchor", is yours to change; add
# this file to `rule_files`, and the nodes' HTTP addresses to a scrape job of that name:
#
#   scrape_configs:
#     - job_name: anchor
#       scrape_interval: 5s
#       static_configs:
#         - targets: [host1:8001, host2:8001, host3:8001]
#
# critical: clients cannot write, or one more failure and they cannot. warning: it can wait until
# somebody is awake.

groups:
  - name: anchor
    rules:
      - alert: AnchorNoLeader
        expr: max by (job) (anchor_server_has_leader or up{job="anchor"} == 0) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: No node of {{ $labels.job }} knows a leader, so nobody can write.
          description: >-
            A majority of the voters is down, or cannot reach each other. GET /events of any node
            says what it saw.

      - alert: AnchorTakesNoWrites
        expr: |
          max by (job) (anchor_server_quota_exceeded) == 1
          or avg by (job) (anchor_disk_full) >= 0.5
          or avg by (job) (anchor_server_ready{check="disk"}) <= 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: There is no room for writes to {{ $labels.job }}.
          description: >-
            The data takes more than --quota-bytes (delete something, or start the nodes with a
            higher one), or the disks of half the nodes or more are full (delete something, or make
            them larger) or do not answer.

      - alert: AnchorNoMoreFailures
        expr: |
          anchor_server_quorum_margin < 1
          and on (job, instance) count by (job, instance) (anchor_network_active_peers) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: If one more node of {{ $labels.job }} fails, nobody can write.
          description: >-
            The leader reaches no more members than a majority needs. Bring back those that are
            down, or replace them.

      - alert: AnchorNodeDown
        expr: up{job="anchor"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer."

      - alert: AnchorNotReady
        expr: anchor_server_ready == 0 unless on (job, instance) anchor_server_is_learner == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not fit to serve: {{ $labels.check }}."
          description: GET /readyz?verbose of the node says why.

      - alert: AnchorLeaderChangesOften
        expr: increase(anchor_server_leader_changes_seen_total[15m]) >= 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} leaders in 15 minutes."
          description: >-
            Its disk, its network or its processor is too slow for --election-timeout, or was for a
            while. Clients wait for about that long each time.

      - alert: AnchorWritesFail
        expr: sum by (job, instance, reason) (rate(anchor_server_proposals_failed_total[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Writes through {{ $labels.instance }} fail: {{ $labels.reason }}."

      - alert: AnchorWritesSlow
        expr: |
          histogram_quantile(
            0.99,
            rate(anchor_server_request_duration_seconds_bucket{request="write"}[5m])
          ) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            One write in a hundred through {{ $labels.instance }} takes
            {{ $value | humanizeDuration }} or more.

      - alert: AnchorDiskSlow
        expr: |
          histogram_quantile(0.99, rate(anchor_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to make a write
            durable.
          description: Every write waits for that on a majority of nodes.

      - alert: AnchorDiskFillsUp
        expr: |
          anchor_disk_free_bytes < 2 * anchor_disk_reserve_bytes
          or (
            predict_linear(anchor_disk_free_bytes[1h], 4 * 3600) < anchor_disk_reserve_bytes
            and anchor_disk_free_bytes offset 50m  # an hour says something, a minute does not
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is full soon: it takes no writes then."

      - alert: AnchorQuotaNearlyUsed
        expr: |
          anchor_mvcc_db_total_size_in_use_in_bytes > 0.9 * anchor_server_quota_backend_bytes
          and anchor_server_quota_backend_bytes > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The data on {{ $labels.instance }} takes more than 90 % of its quota."

      - alert: AnchorNoBackups
        expr: |
          time() - max by (job) (anchor_backup_timestamp_seconds)
          > 2 * max by (job) (anchor_backup_interval_seconds)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} makes no backups any more."
          description: >-
            No node has a good one that is younger than two times --backup-every. GET /status of the
            nodes says why, under "backup".

      - alert: AnchorBackupFails
        expr: anchor_backup_failing == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Backups fail on {{ $labels.instance }}: {{ $labels.step }}."
          description: >-
            The folder of --backup-to cannot be written to, a backup cannot be made, or the command
            of --backup-then fails. GET /status of the node says why, under "backup".

      - alert: AnchorMemberBehind
        expr: |
          min_over_time(anchor_network_peer_lag_entries[5m]) > 10000
          and on (job, instance, to) anchor_network_active_peers == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.to }} lacks {{ $value | humanize }} entries, and does not catch up."

      - alert: AnchorMemberTakenOut
        expr: increase(anchor_server_dead_members_removed_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} took a member out that nobody had heard of for long."
          description: >-
            GET /events of that node says which one. The cluster has one member less until another
            node joins.

      - alert: AnchorStarved
        expr: histogram_quantile(0.99, rate(anchor_server_hub_lag_seconds_bucket[5m])) > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} comes {{ $value | humanizeDuration }} late to its work."
          description: It gets too little of the processor, or has too much to do.

      - alert: AnchorEventLoopStalls
        expr: anchor_event_loop_stall_max_seconds{clock="cpu"} > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The event loop of {{ $labels.instance }} stalls for {{ $value | humanizeDuration }}.
          description: >-
            The node serves no client and sends no heartbeat during a stall. Its log names the code
            that ran.

      - alert: AnchorFilesRunOut
        expr: process_open_fds{job="anchor"} > 0.9 * process_max_fds{job="anchor"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has nearly as many files and connections open as it may."

      - alert: AnchorCertificateExpires
        expr: anchor_tls_certificate_days_left < 30
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} has {{ $value | humanize }} days left."
          description: >-
            The node's certificate or a CA of its chain expires, and new connections fail after
            that. GET /events of the node names the certificate.
