# promtool unit tests: input series, and exactly the alerts that they must raise.

rule_files: [../../examples/alerts.yml]
evaluation_interval: 15s
tests:
  - name: the followers fail, one after the other
    interval: 15s
    input_series:
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x19 0x20"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="b"}', values: "1x19 0x20"}
      - {series: 'anchor_server_quorum_margin{job="anchor", instance="a"}', values: "1x3 0x15 _x20"}
      - series: 'anchor_network_active_peers{job="anchor", instance="a", to="b"}'
        values: "1x19 0x20"
      - series: 'anchor_network_active_peers{job="anchor", instance="a", to="c"}'
        values: "1x3 0x36"
      - {series: 'up{job="anchor", instance="c"}', values: "1x3 0x36"}
    alert_rule_test:
      - {eval_time: 1m, alertname: AnchorNoMoreFailures}
      - eval_time: 4m
        alertname: AnchorNoMoreFailures
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor, instance: a}
            exp_annotations:
              summary: anchor loses its quorum if one more node fails.
              description: >-
                The leader reaches only a bare majority. Restart or replace the members that are
                down.
      - {eval_time: 4m, alertname: AnchorNoLeader}
      - eval_time: 6m
        alertname: AnchorNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor}
            exp_annotations:
              summary: anchor has no leader, so writes fail.
              description: &no_leader >-
                A majority of the voters is down or partitioned. GET /events on any node shows what
                happened. If AnchorUnreachable fires too, only the scrapes may have failed.
  - name: a filling disk is predicted, but not from the first minutes
    interval: 1m
    input_series:
      - series: 'anchor_disk_free_bytes{job="anchor", instance="a"}'
        values: "100000000000-600000000x90"
      - series: 'anchor_disk_reserve_bytes{job="anchor", instance="a"}'
        values: "33554432x90"
    alert_rule_test:
      - {eval_time: 20m, alertname: AnchorDiskFillsUp}
      - eval_time: 70m
        alertname: AnchorDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a}
            exp_annotations:
              summary: The disk of a will soon be too full for writes.
  - name: an unready learner is normal, a lagging voter is not
    interval: 15s
    input_series:
      - series: 'anchor_server_ready{job="anchor", instance="a", check="membership"}'
        values: "0x20"
      - {series: 'anchor_server_is_learner{job="anchor", instance="a"}', values: "1x20"}
      - series: 'anchor_server_ready{job="anchor", instance="b", check="caught_up"}'
        values: "0x20"
      - {series: 'anchor_server_is_learner{job="anchor", instance="b"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 4m
        alertname: AnchorNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: b, check: caught_up}
            exp_annotations:
              summary: "b is not ready: caught_up."
              description: GET /readyz?verbose on the node gives the reason.
  - name: a single node raises no quorum alert, and a slow disk is named
    interval: 15s
    input_series:
      - {series: 'anchor_server_quorum_margin{job="anchor", instance="a"}', values: "0x60"}
      - series: 'anchor_disk_wal_fsync_duration_seconds_bucket{job="anchor", instance="a", le="0.5"}'
        values: "0x60"
      - series: 'anchor_disk_wal_fsync_duration_seconds_bucket{job="anchor", instance="a", le="+Inf"}'
        values: "0+10x60"
    alert_rule_test:
      - {eval_time: 14m, alertname: AnchorNoMoreFailures}
      - eval_time: 14m
        alertname: AnchorDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a}
            exp_annotations:
              summary: The p99 fsync latency of a is 500ms.
              description: Every write waits for an fsync on a majority of nodes.
  - name: all nodes go down, so none reports the missing leader
    interval: 15s
    input_series:
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x3 stale"}
      - {series: 'up{job="anchor", instance="a"}', values: "1x3 0x20"}
      - {series: 'up{job="anchor", instance="b"}', values: "0x24"}
    alert_rule_test:
      - {eval_time: 45s, alertname: AnchorUnreachable}
      - {eval_time: 45s, alertname: AnchorNoLeader}
      - eval_time: 2m
        alertname: AnchorNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor}
            exp_annotations:
              summary: anchor has no leader, so writes fail.
              description: *no_leader
  - name: scrapes that have never worked are critical, but do not show that the leader is missing
    interval: 15s
    input_series:
      - {series: 'up{job="anchor", instance="a"}', values: "0x24"}
      - {series: 'up{job="anchor", instance="b"}', values: "0x24"}
    alert_rule_test:
      - {eval_time: 2m, alertname: AnchorNoLeader}
      - eval_time: 2m
        alertname: AnchorUnreachable
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor}
            exp_annotations:
              summary: Prometheus cannot scrape any node of anchor.
              description: >-
                All nodes are down, or the scrape's scheme, CA or token is wrong. Prometheus shows
                the error at /targets.
  - name: two full disks of three or an exceeded quota block writes, one full disk does not
    interval: 15s
    input_series:
      - {series: 'anchor_disk_full{job="anchor", instance="a"}', values: "1x40"}
      - {series: 'anchor_disk_full{job="anchor", instance="b"}', values: "0x16 1x24"}
      - {series: 'anchor_disk_full{job="anchor", instance="c"}', values: "0x40"}
      - {series: 'anchor_server_quota_exceeded{job="other", instance="d"}', values: "0x16 1x24"}
    alert_rule_test:
      - {eval_time: 4m, alertname: AnchorTakesNoWrites}
      - eval_time: 6m
        alertname: AnchorTakesNoWrites
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor}
            exp_annotations:
              summary: anchor rejects writes for lack of space.
              description: &no_space >-
                The data exceeds --quota-bytes, or the disks of at least half the nodes are full or
                unresponsive. Delete keys, raise the quota, or enlarge the disks.
          - exp_labels: {severity: critical, job: other}
            exp_annotations:
              summary: other rejects writes for lack of space.
              description: *no_space
  - name: a member that is down is not reported as lagging
    interval: 15s
    input_series:
      - series: 'anchor_network_peer_lag_entries{job="anchor", instance="a", to="b"}'
        values: "3000000x40"
      - {series: 'anchor_network_active_peers{job="anchor", instance="a", to="b"}', values: "0x40"}
      - series: 'anchor_network_peer_lag_entries{job="anchor", instance="a", to="c"}'
        values: "20000x40"
      - {series: 'anchor_network_active_peers{job="anchor", instance="a", to="c"}', values: "1x40"}
    alert_rule_test:
      - eval_time: 8m
        alertname: AnchorMemberBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a, to: c}
            exp_annotations:
              summary: c lags by 20k entries and is not catching up.
  - name: backups are made by one node, then by another, then by none
    interval: 1m
    input_series:
      - {series: 'anchor_backup_interval_seconds{job="anchor", instance="a"}', values: "600x90"}
      - {series: 'anchor_backup_interval_seconds{job="anchor", instance="b"}', values: "600x90"}
      - {series: 'anchor_backup_timestamp_seconds{job="anchor", instance="a"}', values: "0x90"}
      - series: 'anchor_backup_timestamp_seconds{job="anchor", instance="b"}'
        values: "0x9 600x9 1200x70"
      - series: 'anchor_backup_failing{job="anchor", instance="b", step="backup"}'
        values: "0x29 1x60"
      - series: 'anchor_backup_failing{job="anchor", instance="b", step="command"}'
        values: "0x20 1x5 0x63"
    alert_rule_test:
      - {eval_time: 40m, alertname: AnchorNoBackups}
      - {eval_time: 40m, alertname: AnchorBackupFails}
      - eval_time: 60m
        alertname: AnchorNoBackups
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor}
            exp_annotations:
              summary: Backups of anchor have stopped.
              description: >-
                No node has a valid backup newer than twice --backup-every. See "backup" in GET
                /status of each node.
      - eval_time: 60m
        alertname: AnchorBackupFails
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: b, step: backup}
            exp_annotations:
              summary: "Backups fail on b: backup."
              description: >-
                The --backup-to directory is not writable or has lost its backups, or the backup,
                its retention or the --backup-then command fails.
                See "backup" in GET /status of the node.
  - name: a lasting archive lag raises an alert, and a short outage does not
    interval: 1m
    input_series:
      - {series: 'anchor_archive_lag_seconds{job="anchor", instance="a"}', values: "0+60x20"}
      - series: 'anchor_archive_lag_seconds{job="anchor", instance="b"}'
        values: "2x6 60 120 180 240 2x9"
    alert_rule_test:
      - {eval_time: 5m, alertname: AnchorArchiveLags}
      - eval_time: 10m
        alertname: AnchorArchiveLags
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a}
            exp_annotations:
              summary: Continuous backup on a lags by 10m 0s.
              description: >-
                The changes of that period cannot be restored yet. See "archive" in GET /status of
                the node.
  - name: a restore check that fails or is overdue raises an alert, unless it is off
    interval: 1m
    input_series:
      - {series: 'anchor_archive_restore_failing{job="failing"}', values: "1x130"}
      - {series: 'anchor_archive_restore_timestamp_seconds{job="overdue"}', values: "0x130"}
      - {series: 'anchor_archive_restore_interval_seconds{job="overdue"}', values: "60x130"}
      - {series: 'anchor_archive_restore_timestamp_seconds{job="off"}', values: "0x130"}
      - {series: 'anchor_archive_restore_interval_seconds{job="off"}', values: "0x130"}
    alert_rule_test:
      - eval_time: 120m
        alertname: AnchorRestoreUnproven
        exp_alerts:
          - exp_labels: {severity: warning, job: failing}
            exp_annotations:
              summary: The archive of failing may not restore.
              description: &unproven >-
                The last restore check failed, or none has passed for twice --backup-verify-every.
                See "archive" in GET /status of a node.
          - exp_labels: {severity: warning, job: overdue}
            exp_annotations:
              summary: The archive of overdue may not restore.
              description: *unproven
  - name: repeated event-loop stalls raise an alert, and a single one does not
    interval: 15s
    input_series:
      - series: 'anchor_event_loop_stall_max_seconds{job="anchor", instance="a", clock="cpu"}'
        values: "0.25x40"
      - series: 'anchor_event_loop_stall_max_seconds{job="anchor", instance="b", clock="cpu"}'
        values: "0.01x20 0.25x4 0.01x15"
      - series: 'anchor_event_loop_stall_max_seconds{job="anchor", instance="b", clock="wall"}'
        values: "0.25x40"
    alert_rule_test:
      - eval_time: 6m
        alertname: AnchorEventLoopStalls
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a, clock: cpu}
            exp_annotations:
              summary: The event loop of a stalls for 250ms.
              description: >-
                The node serves no client and sends no heartbeat during a stall. Its log names the
                code that ran.
  - name: a certificate that expires soon raises an alert until it is renewed
    interval: 1m
    input_series:
      - series: 'anchor_tls_certificate_days_left{job="anchor", instance="a"}'
        values: "2x29 825x30"
      - {series: 'anchor_tls_certificate_days_left{job="anchor", instance="b"}', values: "400x60"}
    alert_rule_test:
      - eval_time: 20m
        alertname: AnchorCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a}
            exp_annotations:
              summary: A certificate of a has 2 days left.
              description: >-
                The node's certificate or a CA of its chain expires, and new connections fail after
                that. GET /events of the node names the certificate.
      - {eval_time: 35m, alertname: AnchorCertificateExpires}
  - name: a token is about to expire until it is revoked, and a node drops log lines once
    interval: 1m
    input_series:
      - {series: 'anchor_auth_tokens_expiring{job="anchor", instance="a"}', values: "1x30 0x30"}
      - {series: 'anchor_auth_tokens_expiring{job="anchor", instance="b"}', values: "1x30 0x30"}
      - {series: 'anchor_log_lines_dropped_total{job="anchor", instance="a"}', values: "0x15 9x45"}
    alert_rule_test:
      - eval_time: 20m
        alertname: AnchorTokenExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor}
            exp_annotations:
              summary: "Tokens of anchor expire soon or have expired: 1."
              description: anchor.pyz doctor names them. Replace each token, and revoke the old one.
      - eval_time: 20m
        alertname: AnchorLogLinesDropped
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a}
            exp_annotations:
              summary: a has dropped log lines, which may be audit records.
      - {eval_time: 35m, alertname: AnchorTokenExpires}
      - {eval_time: 35m, alertname: AnchorLogLinesDropped}
  - name: a pair with a witness is degraded by a full disk, and then loses its leader
    interval: 15s
    input_series:
      - {series: 'anchor_server_is_leader{job="anchor", instance="a"}', values: "1x23 stale"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x23 stale"}
      - {series: 'anchor_server_quorum_margin{job="anchor", instance="a"}', values: "0x23 stale"}
      - {series: 'anchor_witness_degraded{job="anchor", instance="a"}', values: "1x23 stale"}
      - {series: 'anchor_disk_full{job="anchor", instance="a"}', values: "0x23 stale"}
      - series: 'anchor_server_ready{job="anchor", instance="a", check="disk"}'
        values: "1x23 stale"
      - {series: 'anchor_server_is_leader{job="anchor", instance="b"}', values: "0x40"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="b"}', values: "0x40"}
      - {series: 'anchor_witness_degraded{job="anchor", instance="b"}', values: "1x40"}
      - {series: 'anchor_witness_waiting{job="anchor", instance="b", member="a"}', values: "1x40"}
      - {series: 'anchor_disk_full{job="anchor", instance="b"}', values: "1x23 0x16"}
      - {series: 'anchor_network_active_peers{job="anchor", instance="a", to="b"}', values: "1x23"}
      - series: 'anchor_network_active_peers{job="anchor", instance="a", to="learner"}'
        values: "1x23"
    alert_rule_test:
      - {eval_time: 1m, alertname: AnchorDegraded}
      - {eval_time: 4m, alertname: AnchorNoLeader}
      - {eval_time: 4m, alertname: AnchorNoMoreFailures}
      - {eval_time: 4m, alertname: AnchorTakesNoWrites}
      - {eval_time: 4m, alertname: AnchorWaitsForMember}
      - eval_time: 4m
        alertname: AnchorDegraded
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor}
            exp_annotations:
              summary: anchor serves with half of its voters and the witness.
              description: >-
                New writes are missing on the other voters, so the next failure stops the cluster.
                Restart or replace the members that are down or behind.
      - {eval_time: 8m, alertname: AnchorDegraded}
      - eval_time: 8m
        alertname: AnchorWaitsForMember
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor, member: a}
            exp_annotations:
              summary: anchor has no leader until a returns.
              description: >-
                That member may have writes that no running node has. Start it. Use `recover` only
                if its disk is lost.
  - name: a lasting outage of the witness is a warning, and a short one is none
    interval: 15s
    input_series:
      - {series: 'anchor_witness_up{job="anchor", instance="a"}', values: "0x20"}
      - {series: 'anchor_witness_up{job="anchor", instance="b"}', values: "1x12 0x7"}
    alert_rule_test:
      - eval_time: 4m
        alertname: AnchorWitnessFails
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a}
            exp_annotations:
              summary: a cannot use the witness.
              description: >-
                Requests are not affected, but the node could not continue with only half of the
                voters. `anchor.pyz doctor` gives the reason and the fix.
  - name: a limit that is nearly reached names its largest holder
    interval: 15s
    input_series:
      - series: 'anchor_limit_largest_holder{job="anchor", instance="a", limit="connections", client="10.0.0.7"}'
        values: "500x10"
    alert_rule_test:
      - {eval_time: 30s, alertname: AnchorLimitNearlyReached}
      - eval_time: 2m
        alertname: AnchorLimitNearlyReached
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a, limit: connections, client: 10.0.0.7}
            exp_annotations:
              summary: a is near its limit on connections, and 10.0.0.7 holds 500.
              description: >-
                At the limit, only clients that hold few get more. Check whether this client leaks them.
  - name: an overload names the heaviest client, and a few refusals do not
    interval: 15s
    input_series:
      - series: 'anchor_overload_heaviest_client{job="anchor", instance="a", client="user ci"}'
        values: "3x4 5000x6"
    alert_rule_test:
      - {eval_time: 1m, alertname: AnchorOverloaded}
      - eval_time: 2m
        alertname: AnchorOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: a, client: user ci}
            exp_annotations:
              summary: >-
                a has refused requests that it could not serve in time. The heaviest client is
                user ci.
              description: >-
                Leases and light clients are still served. See what this client does with `top`.
  - name: a service gives one alert, and maintenance, a replacement or a partitioned node none
    interval: 15s
    input_series:
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x12"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="b"}', values: "1x12"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="c"}', values: "1x6 0x5"}
      - series: 'anchor_service_instances{job="anchor", instance="a", service="web", state="failing"}'
        values: "2x8 0x3"
      - series: 'anchor_service_instances{job="anchor", instance="b", service="web", state="lost"}'
        values: "2x8 0x3"
      - series: 'anchor_service_instances{job="anchor", instance="c", service="web", state="lost"}'
        values: "2x12"
      - series: 'anchor_service_instances{job="anchor", instance="a", service="db", state="maintenance"}'
        values: "1x12"
      - series: 'anchor_service_instances{job="anchor", instance="a", service="db", state="replaced"}'
        values: "1x12"
    alert_rule_test:
      - {eval_time: 30s, alertname: AnchorServiceInstancesDown}
      - eval_time: 90s
        alertname: AnchorServiceInstancesDown
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, service: web}
            exp_annotations:
              summary: "Failing or lost instances of web: 2."
              description: The console and `anchor.pyz services` show which, and why.
      - {eval_time: 3m, alertname: AnchorServiceInstancesDown}

  - name: a failed rollout gives one alert, which clears although a partitioned node misses the fix
    interval: 15s
    input_series:
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x12"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="b"}', values: "1x6 0x5"}
      - series: 'anchor_rollout_failed{job="anchor", instance="a", rollout="rollouts/shop"}'
        values: "1x8 stale"
      - series: 'anchor_rollout_failed{job="anchor", instance="b", rollout="rollouts/shop"}'
        values: "1x12"
    alert_rule_test:
      - {eval_time: 30s, alertname: AnchorRolloutFailed}
      - eval_time: 90s
        alertname: AnchorRolloutFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, rollout: rollouts/shop}
            exp_annotations:
              summary: The rollout rollouts/shop has failed.
              description: "`anchor.pyz rollout NAME` shows the error, the change and how to undo it."
      - {eval_time: 3m, alertname: AnchorRolloutFailed}

  - name: a lasting pause alerts despite an election, and one that ends automatically does not
    interval: 15s
    input_series:
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x60 0 0 1x100"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="b"}', values: "1x60 0x100"}
      - series: 'anchor_rollout_paused{job="anchor", instance="a", rollout="rollouts/shop"}'
        values: "1x130 stale"
      - series: 'anchor_rollout_paused{job="anchor", instance="b", rollout="rollouts/shop"}'
        values: "1x160"
      - series: 'anchor_rollout_paused{job="anchor", instance="a", rollout="rollouts/mail"}'
        values: "1x80 stale"
    alert_rule_test:
      - {eval_time: 20m, alertname: AnchorRolloutPaused}
      - eval_time: 31m
        alertname: AnchorRolloutPaused
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, rollout: rollouts/shop}
            exp_annotations:
              summary: The rollout rollouts/shop has been paused for 30 minutes.
              description: >-
                `anchor.pyz rollout NAME` gives the reason. Repair or stop the host that it names,
                or undo the change.
      - {eval_time: 35m, alertname: AnchorRolloutPaused}

  - name: a job alerts once and despite an election, but not for a moment after an outage
    interval: 15s
    input_series:
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x12 0 1x30"}
      - {series: 'anchor_server_has_leader{job="anchor", instance="b"}', values: "1x12 0x30"}
      - series: 'anchor_job_problem{job="anchor", instance="a", name="jobs/mail", state="failed"}'
        values: "1x20 stale"
      - series: 'anchor_job_problem{job="anchor", instance="b", name="jobs/mail", state="failed"}'
        values: "1x40"
      - series: 'anchor_job_problem{job="anchor", instance="a", name="jobs/long", state="lost"}'
        values: "_x4 1x2 stale"
    alert_rule_test:
      - {eval_time: 90s, alertname: AnchorJobProblem}
      - eval_time: 4m
        alertname: AnchorJobProblem
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, name: jobs/mail, state: failed}
            exp_annotations:
              summary: The job jobs/mail is in the state failed.
              description: >-
                `anchor.pyz jobs` shows the host and the error. A successful run ends this alert.
      - {eval_time: 7m, alertname: AnchorJobProblem}

  - name: a search beyond its limit alerts, but not a slow first search or a missing permission
    interval: 15s
    input_series:
      - series: 'anchor_search_incomplete{job="anchor", instance="a", search="jobs", reason="limit"}'
        values: "1x30 0x10"
      - series: 'anchor_search_incomplete{job="anchor", instance="a", search="jobs", reason="busy"}'
        values: "1x2 0x40"
      - series: 'anchor_search_incomplete{job="anchor", search="rollouts", reason="denied"}'
        values: "1x40"
    alert_rule_test:
      - {eval_time: 30s, alertname: AnchorSearchIncomplete}
      - eval_time: 6m
        alertname: AnchorSearchIncomplete
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, search: jobs, reason: limit}
            exp_annotations:
              summary: Problems of jobs may raise no alert (limit).
              description: >-
                The records exceed a limit, or a node is too busy to read them. Delete unused
                records, or reduce the load. `anchor.pyz doctor` has the details.
      - {eval_time: 9m, alertname: AnchorSearchIncomplete}

  - name: a vacancy alerts for as long as it lasts, also during an election
    interval: 15s
    input_series:
      - {series: 'anchor_server_vacancies{job="anchor", instance="a"}', values: "1x479 stale"}
      - {series: 'anchor_server_vacancies{job="anchor", instance="b"}', values: "_x481 1x8 0x20"}
    alert_rule_test:
      - {eval_time: 1m, alertname: AnchorVoterMissing}
      - eval_time: 121m
        alertname: AnchorVoterMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor}
            exp_annotations:
              summary: "Voters of anchor that were removed and not replaced: 1."
              description: >-
                `anchor.pyz doctor` names them. Start them again or add new voters. To keep the
                smaller cluster, run `member remove ID`.
      - {eval_time: 124m, alertname: AnchorVoterMissing}
