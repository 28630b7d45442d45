# What happens, minute by minute, and which alerts have to come of it, and no others; for promtool.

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
              summary: If one more node of anchor fails, nobody can write.
              description: >-
                The leader reaches no more members than a majority needs. Bring back those that are
                down, or replace them.
      - {eval_time: 4m, alertname: AnchorNoLeader}
      - eval_time: 6m
        alertname: AnchorNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor}
            exp_annotations:
              summary: No node of anchor knows a leader, so nobody can write.
              description: >-
                A majority of the voters is down, or cannot reach each other. GET /events of any
                node says what it saw.
  - name: a disk that fills up is foreseen, but not in the first minutes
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
              summary: "The disk of a is full soon: it takes no writes then."
  - name: a learner is what it shall be, a voter that is behind is not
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
              summary: "b is not fit to serve: caught_up."
              description: GET /readyz?verbose of the node says why.
  - name: a node alone has nothing to lose, and one slow disk is named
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
              summary: The disk of a takes 500ms to make a write durable.
              description: Every write waits for that on a majority of nodes.
  - name: all nodes are down, and none is left to say so
    interval: 15s
    input_series:
      - {series: 'anchor_server_has_leader{job="anchor", instance="a"}', values: "1x3 stale"}
      - {series: 'up{job="anchor", instance="a"}', values: "1x3 0x20"}
      - {series: 'up{job="anchor", instance="b"}', values: "0x24"}
    alert_rule_test:
      - {eval_time: 45s, alertname: AnchorNoLeader}
      - eval_time: 2m
        alertname: AnchorNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: anchor}
            exp_annotations:
              summary: No node of anchor knows a leader, so nobody can write.
              description: >-
                A majority of the voters is down, or cannot reach each other. GET /events of any
                node says what it saw.
  - name: one full disk of three is one node's trouble, two are everybody's, as is a quota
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
              summary: There is no room for writes to anchor.
              description: &why_no_room >-
                The data takes more than --quota-bytes (delete something, or start the nodes with a
                higher one), or the disks of half the nodes or more are full (delete something, or
                make them larger) or do not answer.
          - exp_labels: {severity: critical, job: other}
            exp_annotations:
              summary: There is no room for writes to other.
              description: *why_no_room
  - name: who is down is not said to lack all there is, by a new leader that does not know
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
              summary: "c lacks 20k entries, and does not catch up."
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
              summary: anchor makes no backups any more.
              description: >-
                No node has a good one that is younger than two times --backup-every. GET /status of
                the nodes says why, under "backup".
      - eval_time: 60m
        alertname: AnchorBackupFails
        exp_alerts:
          - exp_labels: {severity: warning, job: anchor, instance: b, step: backup}
            exp_annotations:
              summary: "Backups fail on b: backup."
              description: >-
                The folder of --backup-to cannot be written to, a backup cannot be made, or the
                command of --backup-then fails. GET /status of the node says why, under "backup".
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
