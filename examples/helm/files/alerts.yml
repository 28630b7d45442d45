# Prometheus alert rules for anchor. They assume that the scrape job is named "anchor", as it is in
# the configuration that `anchor.pyz example prometheus` prints.
#
# critical: clients cannot write, or will not be able to after one more failure.
# warning: can wait until working hours.

groups:
  - name: anchor
    rules:
      - alert: AnchorNoLeader
        expr: |
          max by (job) (
            anchor_server_has_leader
            or up{job="anchor"} == 0  # a node that is down, unless no scrape has worked yet
            and on (job) last_over_time(anchor_server_has_leader[1d])
          ) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader, so writes fail."
          description: >-
            A majority of the voters is down or partitioned. GET /events on any node shows what
            happened. If AnchorUnreachable fires too, only the scrapes may have failed.

      - alert: AnchorUnreachable
        expr: max by (job) (up{job="anchor"}) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape any node of {{ $labels.job }}."
          description: >-
            All nodes are down, or the scrape's scheme, CA or token is wrong. Prometheus shows the
            error at /targets.

      - alert: AnchorTakesNoWrites
        expr: |
          max by (job) (anchor_server_quota_exceeded) == 1
          or (
            avg by (job) (anchor_disk_full) >= 0.5
            or avg by (job) (anchor_server_ready{check="disk"}) <= 0.5
          ) unless on (job) (  # with a witness, a leader with a working disk continues alone
            anchor_witness_degraded == 1
            and on (job, instance) anchor_server_is_leader == 1
            and on (job, instance) anchor_disk_full == 0
            and on (job, instance) anchor_server_ready{check="disk"} == 1
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} rejects writes for lack of space."
          description: >-
            The data exceeds --quota-bytes, or the disks of at least half the nodes are full or
            unresponsive. Delete keys, raise the quota, or enlarge the disks.

      - alert: AnchorNoMoreFailures
        expr: |
          anchor_server_quorum_margin < 1
          and on (job, instance) count by (job, instance) (anchor_network_active_peers) > 1
          unless on (job, instance) anchor_witness_degraded == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} loses its quorum if one more node fails."
          description: >-
            The leader reaches only a bare majority. Restart or replace the members that are down.

      - alert: AnchorDegraded
        expr: max by (job) (anchor_witness_degraded * anchor_server_is_leader) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} serves with half of its voters and the witness."
          description: >-
            New writes are missing on the other voters, so the next failure stops the cluster.
            Restart or replace the members that are down or behind.

      - alert: AnchorWaitsForMember
        expr: |
          max by (job, member) (anchor_witness_waiting) == 1
          unless on (job) anchor_server_has_leader == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader until {{ $labels.member }} returns."
          description: >-
            That member may have writes that no running node has. Start it. Use `recover` only if
            its disk is lost.

      - alert: AnchorWitnessFails
        expr: anchor_witness_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the witness."
          description: >-
            Requests are not affected, but the node could not continue with only half of the
            voters. `anchor.pyz doctor` gives the reason and the fix.

      - alert: AnchorNodeDown
        expr: up{job="anchor"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."

      - alert: AnchorNotReady
        expr: anchor_server_ready == 0 unless on (job, instance) anchor_server_is_learner == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready: {{ $labels.check }}."
          description: GET /readyz?verbose on the node gives the reason.

      - alert: AnchorLeaderChangesOften
        expr: increase(anchor_server_leader_changes_seen_total[15m]) >= 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} leaders in 15 minutes."
          description: >-
            The disk, network or CPU is, or was, too slow for --election-timeout. Each election
            delays clients by about that timeout.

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
            The p99 write latency through {{ $labels.instance }} is {{ $value | humanizeDuration }}.

      - alert: AnchorDiskSlow
        expr: |
          histogram_quantile(0.99, rate(anchor_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The p99 fsync latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: Every write waits for an fsync on a majority of nodes.

      - alert: AnchorDiskFillsUp
        expr: |
          anchor_disk_free_bytes < 2 * anchor_disk_reserve_bytes
          or (
            predict_linear(anchor_disk_free_bytes[1h], 4 * 3600) < anchor_disk_reserve_bytes
            and anchor_disk_free_bytes offset 50m  # require about an hour of samples
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will soon be too full for writes.

      - alert: AnchorQuotaNearlyUsed
        expr: |
          anchor_mvcc_db_total_size_in_use_in_bytes > 0.9 * anchor_server_quota_backend_bytes
          and anchor_server_quota_backend_bytes > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The data on {{ $labels.instance }} uses more than 90% of its quota.

      - alert: AnchorNoBackups
        expr: |
          time() - max by (job) (anchor_backup_timestamp_seconds)
          > 2 * max by (job) (anchor_backup_interval_seconds)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Backups of {{ $labels.job }} have stopped.
          description: >-
            No node has a valid backup newer than twice --backup-every. See "backup" in GET /status
            of each node.

      - alert: AnchorBackupFails
        expr: anchor_backup_failing == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Backups fail on {{ $labels.instance }}: {{ $labels.step }}."
          description: >-
            The --backup-to directory is not writable or has lost its backups, or the backup, its
            retention or the --backup-then command fails. See "backup" in GET /status of the node.

      - alert: AnchorArchiveLags
        expr: anchor_archive_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Continuous backup on {{ $labels.instance }} lags by {{ $value | humanizeDuration }}.
          description: >-
            The changes of that period cannot be restored yet. See "archive" in GET /status of the
            node.

      - alert: AnchorRestoreUnproven
        expr: |
          max by (job) (anchor_archive_restore_failing) == 1
          or time() - max by (job) (anchor_archive_restore_timestamp_seconds)
          > 2 * max by (job) (anchor_archive_restore_interval_seconds > 0) + 3600
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The archive of {{ $labels.job }} may not restore.
          description: >-
            The last restore check failed, or none has passed for twice --backup-verify-every. See
            "archive" in GET /status of a node.

      - alert: AnchorMemberBehind
        expr: |
          min_over_time(anchor_network_peer_lag_entries[5m]) > 10000
          and on (job, instance, to) anchor_network_active_peers == 1
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.to }} lags by {{ $value | humanize }} entries and is not catching up.

      - alert: AnchorMemberTakenOut
        expr: increase(anchor_server_dead_members_removed_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} automatically removed a dead member."
          description: >-
            GET /events on that node names the member.

      - alert: AnchorVoterMissing
        expr: max by (job) (last_over_time(anchor_server_vacancies[1m])) > 0  # spans an election
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Voters of {{ $labels.job }} that were removed and not replaced: {{ $value }}."
          description: >-
            `anchor.pyz doctor` names them. Start them again or add new voters. To keep the smaller
            cluster, run `member remove ID`.

      - alert: AnchorStarved
        expr: histogram_quantile(0.99, rate(anchor_server_hub_lag_seconds_bucket[5m])) > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The event loop of {{ $labels.instance }} lags by {{ $value | humanizeDuration }}.
          description: The node is overloaded or gets too little CPU time.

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

      - alert: AnchorLimitNearlyReached
        expr: anchor_limit_largest_holder > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} is near its limit on {{ $labels.limit }}, and
            {{ $labels.client }} holds {{ $value }}.
          description: >-
            At the limit, only clients that hold few get more. Check whether this client leaks them.

      - alert: AnchorOverloaded
        expr: anchor_overload_heaviest_client > 100
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} has refused requests that it could not serve in time. The
            heaviest client is {{ $labels.client }}.
          description: >-
            Leases and light clients are still served. See what this client does with `top`.

      # With --secure, the scrape's token must also read services/ and instance-states/services/.
      - alert: AnchorServiceInstancesDown
        expr: |
          max by (job, service, exported_service) (  # the latter if the target has a service label
            sum without (state) (anchor_service_instances{state=~"failing|lost"})
            and on (job, instance) anchor_server_has_leader == 1  # others may be out of date
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: >-
            Failing or lost instances of {{ or $labels.exported_service $labels.service }}:
            {{ $value }}.
          description: The console and `anchor.pyz services` show which, and why.

      # With --secure, the scrape's token must also read rollouts/.
      - alert: AnchorRolloutFailed
        expr: |
          max by (job, rollout) (
            anchor_rollout_failed
            and on (job, instance) anchor_server_has_leader == 1  # others may be out of date
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The rollout {{ $labels.rollout }} has failed."
          description: >-
            `anchor.pyz rollout NAME` shows the error, the change and how to undo it.

      # The pause after a crash or a kill ends automatically within 20 minutes.
      - alert: AnchorRolloutPaused
        expr: |
          max by (job, rollout) (
            last_over_time((  # spans an election
              anchor_rollout_paused
              and on (job, instance) anchor_server_has_leader == 1  # others may be out of date
            )[1m:15s])
          ) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The rollout {{ $labels.rollout }} has been paused for 30 minutes."
          description: >-
            `anchor.pyz rollout NAME` gives the reason. Repair or stop the host that it names, or
            undo the change.

      # With --secure, the scrape's token must also read jobs/.
      - alert: AnchorJobProblem
        expr: |
          max by (job, name, state) (
            last_over_time((  # spans an election
              anchor_job_problem
              and on (job, instance) anchor_server_has_leader == 1  # others may be out of date
            )[1m:15s])
          ) > 0
        for: 2m  # After an outage of the cluster, the hosts first have to report again.
        labels:
          severity: warning
        annotations:
          summary: "The job {{ $labels.name }} is in the state {{ $labels.state }}."
          description: >-
            `anchor.pyz jobs` shows the host and the error. A successful run ends this alert.

      # The reason "denied" is left out, because the scrape's token need not read every prefix.
      - alert: AnchorSearchIncomplete
        expr: max by (job, search, reason) (anchor_search_incomplete{reason!="denied"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Problems of {{ $labels.search }} may raise no alert ({{ $labels.reason }})."
          description: >-
            The records exceed a limit, or a node is too busy to read them. Delete unused records,
            or reduce the load. `anchor.pyz doctor` has the details.

      - alert: AnchorFilesRunOut
        expr: process_open_fds{job="anchor"} > 0.9 * process_max_fds{job="anchor"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of its file descriptor limit."

      - alert: AnchorLogLinesDropped
        expr: increase(anchor_log_lines_dropped_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has dropped log lines, which may be audit records."

      - alert: AnchorTokenExpires
        expr: max by (job) (anchor_auth_tokens_expiring) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Tokens of {{ $labels.job }} expire soon or have expired: {{ $value }}."
          description: anchor.pyz doctor names them. Replace each token, and revoke the old one.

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
