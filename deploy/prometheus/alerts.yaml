# Optional alert rules for Andante, with one rule for each metric that can show a failure. The eight rules of
# recommended-alerts.yaml cover the same failures, and that file says how to install either one. deploy/alerts.md has a
# section for each alert.
groups:
  - name: andante-cluster
    rules:
      - alert: AndanteNodeDown
        expr: up{job="andante"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} does not answer, so the cluster may not survive another failure"
          runbook: deploy/alerts.md#andantenodedown

      - alert: AndanteNodesNotScraped
        # Service discovery drops a pod that cannot start, so such a pod has no `up` series that could be 0.
        expr: max by (job) (andante_known_nodes) - count by (job) (up{job="andante"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus does not know {{ $value }} of the cluster's nodes. They are gone or missing from its configuration"
          runbook: deploy/alerts.md#andantenodesnotscraped

      - alert: AndanteNotScraped
        # Without targets, no other alert can fire.
        expr: absent(up{job="andante"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has no Andante targets. Either all nodes are gone, or the job has another name"
          runbook: deploy/alerts.md#andantenotscraped

      - alert: AndanteQuorumInDanger
        # Every shard has three replicas, so two failed nodes can cost a shard its majority. The second line covers the
        # case in which no node is left to report the size of the cluster.
        expr: |
          max by (job) (andante_known_nodes) - count by (job) (up{job="andante"} == 1) >= 2
          or count by (job) (up{job="andante"} == 0) >= 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes are down, so shards may have lost their majority"
          runbook: deploy/alerts.md#andantequorumindanger

      - alert: AndanteShardsLeaderless
        # The catalog metric has one series for each shard, which gives the number of shards. A node that is down cannot
        # report what it leads, so the alerts above cover that case. Serve-only nodes have another job, and lead nothing.
        expr: |
          count by (job) (group by (job, shard) (andante_catalog_lag_entries)) - sum by (job) (andante_leading_shards) > 0
          and on (job) up{job="andante"}
          unless on (job) up{job="andante"} == 0
          unless on (job) max by (job) (andante_known_nodes) > count by (job) (up{job="andante"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "All nodes are up, but {{ $value }} shard(s) have no leader and cannot accept outcomes or changes"
          runbook: deploy/alerts.md#andanteshardsleaderless

      - alert: AndanteLinksBroken
        # Links to nodes that are down do not count as broken, but links through a third node do.
        expr: >-
          andante_transport_working_links - (andante_relayed_peers or 0 * andante_transport_working_links)
          < on (job) group_left () (count by (job) (up{job="andante"} == 1) - 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} can reach only {{ $value }} of the other nodes that are up"
          runbook: deploy/alerts.md#andantelinksbroken

      - alert: AndanteSnapshotsFail
        expr: increase(andante_snapshot_failed_snapshots_total[30m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "Snapshots to or from {{ $labels.instance }} keep failing, so a replica cannot catch up"
          runbook: deploy/alerts.md#andantesnapshotsfail

      - alert: AndanteShardsDontArrive
        # Every node reports the same value.
        expr: max by (job) (andante_arriving_shards) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} shard(s) have been moving to other nodes for 30 minutes"
          runbook: deploy/alerts.md#andanteshardsdontarrive

      - alert: AndanteShardsUnderReplicated
        # Only the directory's leader counts these shards. The other nodes report 0.
        expr: max by (job) (andante_under_replicated_shards) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} shard(s) have had too few working replicas for 15 minutes"
          runbook: deploy/alerts.md#andanteshardsunderreplicated

      - alert: AndanteZoneIsCritical
        # Only the directory's leader counts these zones. The other nodes report 0.
        expr: max by (job) (andante_critical_zones) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "For 30 minutes, the cluster has had {{ $value }} zone(s) whose loss it would not survive"
          runbook: deploy/alerts.md#andantezoneiscritical

      - alert: AndanteNodeCopied
        # The metric stays above 0 for some minutes after the copy's last attempt to connect.
        expr: max by (job) (andante_refused_copies) > 0
        labels: { severity: critical }
        annotations:
          summary: "A node that was started from copied data was refused. Check that the original is running"
          runbook: deploy/alerts.md#andantenodecopied

      - alert: AndanteReplicasDiffer
        expr: max by (job) (andante_diverged_shards) > 0
        labels: { severity: critical }
        annotations:
          summary: "The replicas of {{ $value }} shard(s) have different data"
          runbook: deploy/alerts.md#andantereplicasdiffer

      - alert: AndanteOperationFailed
        # The metric counts a failed operation for one hour.
        expr: max by (job) (andante_failed_operations) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} operation(s) on shards or nodes failed within the last hour"
          runbook: deploy/alerts.md#andanteoperationfailed

      - alert: AndanteOperationOpen
        # A large, throttled operation can take this long, but more often somebody has forgotten a paused one.
        expr: max by (job) (andante_open_operations) > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} operation(s) have been unfinished for six hours, and may be paused or stuck"
          runbook: deploy/alerts.md#andanteoperationopen

      - alert: AndanteNodesCordoned
        expr: max by (job) (andante_cordoned_nodes) > 0
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} node(s) have been cordoned for a day. Check whether the cordon is still needed"
          runbook: deploy/alerts.md#andantenodescordoned

      - alert: AndanteCatalogBehind
        expr: min by (job, instance) (andante_catalog_lag_entries) < 0 or max by (job, instance) (andante_catalog_lag_entries) > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} is scoring with an outdated or incomplete list of campaigns"
          runbook: deploy/alerts.md#andantecatalogbehind

      - alert: AndanteSettingsDiffer
        expr: |
          max by (job) (andante_skew_margin_ms) != min by (job) (andante_skew_margin_ms)
          or max by (job) (andante_close_grace_ms) != min by (job) (andante_close_grace_ms)
          or max by (job) (andante_retry_window_ms) != min by (job) (andante_retry_window_ms)
          or max by (job) (andante_heal_after_ms) != min by (job) (andante_heal_after_ms)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The nodes use different cluster settings, because one gets no updates from the directory"
          runbook: deploy/alerts.md#andantesettingsdiffer

  - name: andante-requests
    rules:
      - alert: AndanteOutcomesNotTaken
        expr: |
          sum by (job) (rate(andante_outcome_events_total{status=~"unavailable|unknown"}[5m]))
          / sum by (job) (rate(andante_outcome_events_total[5m])) > 0.01
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of outcomes could not be processed and must be reported again"
          runbook: deploy/alerts.md#andanteoutcomesnottaken

      - alert: AndanteOutcomesRefused
        expr: |
          sum by (job, status) (
            rate(andante_outcome_events_total{status=~"refused_closed|closed_unknown|invalid_token|unknown_campaign|invalid_event"}[15m])
          ) / on (job) group_left () sum by (job) (rate(andante_outcome_events_total[15m])) > 0.01
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of outcomes are refused with the status {{ $labels.status }}"
          runbook: deploy/alerts.md#andanteoutcomesrefused

      - alert: AndanteRequestsFail
        # Mistakes of the caller have other status codes and do not count. AndanteWorkRefused covers refused bulk work.
        expr: |
          sum by (job, method) (
            rate(andante_rpc_requests_total{code=~"UNAVAILABLE|RESOURCE_EXHAUSTED|DEADLINE_EXCEEDED|UNKNOWN|INTERNAL|DATA_LOSS"}[5m])
            unless andante_rpc_requests_total{
              code="RESOURCE_EXHAUSTED",method=~"GetReport|GetLift|GetOwner|List(Campaigns|BlockedTracks|Owners)|ImportCampaigns|CheckImport|WatchPacing"
            }
          ) / sum by (job, method) (rate(andante_rpc_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.method }} requests fail"
          runbook: deploy/alerts.md#andanterequestsfail

      - alert: AndanteScoresTooLate
        # A caller cancels a call when its deadline passes. Some callers also cancel calls that they no longer need.
        expr: |
          sum by (job, method) (rate(andante_rpc_requests_total{method=~"BuildSlate|Score|Claim",code="CANCELLED"}[5m]))
          / sum by (job, method) (rate(andante_rpc_requests_total{method=~"BuildSlate|Score|Claim"}[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Callers cancelled {{ $value | humanizePercentage }} of the {{ $labels.method }} requests, probably on a timeout"
          runbook: deploy/alerts.md#andantescorestoolate

      - alert: AndanteScoresIncomplete
        expr: |
          sum by (job, reason) (rate(andante_score_missing_shards_total[5m]))
          / on (job) group_left () sum by (job) (rate(andante_rpc_requests_total{method=~"BuildSlate|Score"}[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Score replies are missing shards ({{ $labels.reason }}), so some campaigns are not promoted"
          runbook: deploy/alerts.md#andantescoresincomplete

      - alert: AndanteScoresSlow
        # BuildSlate has a higher limit and Claim has none, because they wait for the allowances of idle campaigns on purpose.
        expr: |
          histogram_quantile(0.99, sum by (job, le) (rate(andante_rpc_duration_seconds_bucket{method="Score"}[5m]))) > 0.1
          or histogram_quantile(0.99, sum by (job, le) (rate(andante_rpc_duration_seconds_bucket{method="BuildSlate"}[5m]))) > 0.4
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The slowest 1% of score requests take {{ $value | humanizeDuration }} or longer"
          runbook: deploy/alerts.md#andantescoresslow

      - alert: AndanteClaimsUnavailable
        # The call itself succeeds, so AndanteRequestsFail does not see these quotes.
        expr: |
          sum by (job) (rate(andante_claim_quotes_total{status="unavailable"}[5m]))
          / sum by (job) (rate(andante_claim_quotes_total[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the claimed quotes get no token before the deadline"
          runbook: deploy/alerts.md#andanteclaimsunavailable

      - alert: AndanteOverloaded
        # A node refuses scores once tasks wait for half of the score deadline. By default that is 125 ms.
        expr: histogram_quantile(0.9, sum by (job, instance, le) (rate(andante_queue_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} is overloaded. Tasks wait for a CPU for {{ $value | humanizeDuration }}"
          runbook: deploy/alerts.md#andanteoverloaded

      - alert: AndanteWorkRefused
        expr: rate(andante_work_shed_calls_total{class="bulk",reason=~"overload|full"}[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} keeps refusing {{ $labels.pool }} ({{ $labels.reason }})"
          runbook: deploy/alerts.md#andanteworkrefused

      - alert: AndanteConnectionsRunOut
        # Nodes before 0.7.0 do not export their limit, whose default was 1,024.
        expr: >-
          andante_grpc_open_connections > 0.8 * andante_grpc_allowed_connections
          or (andante_grpc_open_connections > 819 unless andante_grpc_allowed_connections)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} connections are open on {{ $labels.instance }}, which is close to the limit"
          runbook: deploy/alerts.md#andanteconnectionsrunout

      - alert: AndanteCertificateExpires
        # The cluster renews its own certificates ten days before they expire. The value 0 means that TLS is off.
        expr: >-
          (andante_certificate_expiry_seconds > 0) - time() < 3 * 86400
          or (andante_peer_certificate_expiry_seconds > 0) - time() < 3 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: deploy/alerts.md#andantecertificateexpires

      - alert: AndanteAuthorityExpires
        expr: min by (job) (andante_authority_expiry_seconds > 0) - time() < 90 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The cluster's certificate authority expires in {{ $value | humanizeDuration }}"
          runbook: deploy/alerts.md#andanteauthorityexpires

      - alert: AndanteHandshakesFail
        expr: rate(andante_grpc_failed_handshakes_total[10m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "TLS handshakes of clients are failing on {{ $labels.instance }}"
          runbook: deploy/alerts.md#andantehandshakesfail

  - name: andante-money
    rules:
      - alert: AndanteClockUntrusted
        expr: andante_clock_trusted_bool == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} does not trust its clock, so unused money stays reserved"
          runbook: deploy/alerts.md#andanteclockuntrusted

      - alert: AndanteCampaignsQuarantined
        expr: andante_quarantined_actors > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} campaign(s) on {{ $labels.instance }} are quarantined and get no placements"
          runbook: deploy/alerts.md#andantecampaignsquarantined

      # Only a shard's leader counts its campaigns. The maximum bridges the seconds in which a new leader counts them.
      - alert: AndanteCampaignsNeedAttention
        expr: max_over_time((sum by (job, kind) (andante_attention_campaigns))[5m:1m]) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} campaign(s) need attention ({{ $labels.kind }})"
          runbook: deploy/alerts.md#andantecampaignsneedattention

      - alert: AndanteActorsFail
        expr: increase(andante_actor_restarts_total[15m]) > 5 or increase(andante_cell_suspensions_total[15m]) > 50
        labels: { severity: warning }
        annotations:
          summary: "Campaign actors on {{ $labels.instance }} are failing or hanging, which interrupts their delivery"
          runbook: deploy/alerts.md#andanteactorsfail

  - name: andante-disk
    rules:
      - alert: AndanteDiskLow
        expr: andante_disk_low_bool == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, so new campaigns are refused"
          runbook: deploy/alerts.md#andantedisklow

      - alert: AndanteBillingStops
        expr: max by (job, kind) (andante_status_findings{kind=~"funnel_stopped|calls_fail|reports_stopped|supervisor_restarts"}) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "Promotion or billing has stopped: {{ $labels.kind }}"
          runbook: deploy/alerts.md#andantebillingstops

      - alert: AndanteStatusWarns
        expr: max by (job, kind) (andante_status_findings{kind=~"funnel_doubtful|callers_refused|token_expires|month_overdue|clock_unconfirmed|disk_fills|work_fails|cap_memory_full"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The status has a warning: {{ $labels.kind }}"
          runbook: deploy/alerts.md#andantestatuswarns

      - alert: AndanteTableFills
        expr: max by (job, table) (andante_table_fill_ratio) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The table {{ $labels.table }} is {{ $value | humanizePercentage }} full, and refuses new entries at its limit"
          runbook: deploy/alerts.md#andantetablefills

      - alert: AndanteDiskFull
        expr: andante_disk_full_bool == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full. The campaigns that this node leads cannot deliver"
          runbook: deploy/alerts.md#andantediskfull

      - alert: AndanteDiskSlow
        # Every billed outcome waits for a disk sync.
        expr: rate(andante_log_sync_micros_total[5m]) / rate(andante_log_syncs_total[5m]) > 50000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A disk sync takes {{ $value }} microseconds on {{ $labels.instance }}, which slows down all writes"
          runbook: deploy/alerts.md#andantediskslow

      - alert: AndanteNodeUnfit
        expr: andante_unfit_bool == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} leads nothing, because of its disk, its link or its data"
          runbook: deploy/alerts.md#andantenodeunfit

      - alert: AndanteMemoryLow
        # Nodes refuse new campaigns from 85 % on.
        expr: andante_process_resident_memory_bytes / (andante_memory_limit_bytes > 0) > 0.75
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit"
          runbook: deploy/alerts.md#andantememorylow

      - alert: AndanteLogLinesDropped
        expr: increase(andante_dropped_log_lines_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} drops log lines, because their reader is too slow"
          runbook: deploy/alerts.md#andanteloglinesdropped

      - alert: AndanteStateStoreHangs
        expr: andante_records_waiting_seconds > 30
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The state store of {{ $labels.instance }} has written nothing for {{ $value | humanizeDuration }}"
          runbook: deploy/alerts.md#andantestatestorehangs

      - alert: AndanteBackupOverdue
        # The extra half interval leaves time for the backup itself and for one retry.
        expr: max by (job) (andante_backup_age_seconds > 1.5 * andante_backup_interval_seconds)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The latest backup is {{ $value | humanizeDuration }} old, so the next one is overdue"
          runbook: deploy/alerts.md#andantebackupoverdue

      - alert: AndanteTicksLate
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(andante_shard_tick_lag_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Ticks on {{ $labels.instance }} start up to {{ $value | humanizeDuration }} late, so pacing reacts slowly"
          runbook: deploy/alerts.md#andantetickslate

  - name: andante-ingest
    rules:
      - alert: AndanteIngestStalls
        expr: andante_ingest_waiting_seconds > 0 or up{job="andante-ingest"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The reader of play logs on {{ $labels.instance }} is down or waiting, so plays are not billed"
          runbook: deploy/alerts.md#andanteingeststalls

      - alert: AndanteIngestLosesPlays
        # Rows without a token are left out, because most plays are not promoted.
        expr: |
          sum by (job, instance) (rate(andante_ingest_rows_total{result=~"bad|refused|too_late|unknown"}[1h]))
            / sum by (job, instance) (rate(andante_ingest_rows_total{result!~"no_token|ignored"}[1h])) > 0.02
            or sum by (job, instance) (increase(andante_ingest_bad_files_total[1h])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The reader of play logs on {{ $labels.instance }} rejects many rows, or a whole file"
          runbook: deploy/alerts.md#andanteingestlosesplays

      - alert: AndanteIngestFindsNoPlays
        expr: sum by (job, instance) (increase(andante_ingest_rows_total{result!~"no_token|ignored"}[1h])) == 0
        for: 25h
        labels: { severity: warning }
        annotations:
          summary: "The reader of play logs on {{ $labels.instance }} has found no token for more than a day"
          runbook: deploy/alerts.md#andanteingestfindsnoplays

  - name: andante-feed
    rules:
      - alert: AndanteFeedLags
        # By default the exporter lets rows wait for five minutes.
        expr: max by (job, reader) (andante_feed_lag_seconds) > 1800
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The feed's reader {{ $labels.reader }} is {{ $value | humanizeDuration }} behind"
          runbook: deploy/alerts.md#andantefeedlags

      - alert: AndanteFeedBacklogFills
        # A node that leads no shard may report a limit of 0.
        expr: max by (job) (andante_feed_backlog_bytes / (andante_feed_limit_bytes > 0)) > 0.5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A shard's backlog of the feed is {{ $value | humanizePercentage }} full, so rows may soon be dropped"
          runbook: deploy/alerts.md#andantefeedbacklogfills

      - alert: AndanteFeedRowsDropped
        # A shard's count moves with its leader, so the sum can be too low or too high for a moment. It has really grown
        # if its median over five minutes exceeds all that it was in the hour before.
        expr: |
          quantile_over_time(0.5, (sum by (job, reader) (andante_feed_dropped_rows))[5m:1m])
            - max_over_time((sum by (job, reader) (andante_feed_dropped_rows))[1h:1m] offset 15m) > 0
        labels: { severity: warning }
        annotations:
          summary: "The feed has dropped {{ $value }} rows that the reader {{ $labels.reader }} had not acknowledged"
          runbook: deploy/alerts.md#andantefeedrowsdropped
