# Tests of alerts.yaml. Run them with `promtool test rules alerts.test.yaml`. The first test checks that no alert fires
# in a healthy cluster. The others make each alert fire.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a good day
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1:7401"}', values: '1x60' }
      - { series: 'up{job="andante",instance="node-2:7401"}', values: '1x60' }
      - { series: 'up{job="andante",instance="node-3:7401"}', values: '1x60' }
      - { series: 'andante_known_nodes{job="andante",instance="node-1:7401"}', values: '3x60' }
      - { series: 'andante_known_nodes{job="andante",instance="node-2:7401"}', values: '3x60' }
      - { series: 'andante_known_nodes{job="andante",instance="node-3:7401"}', values: '3x60' }
      - { series: 'andante_transport_working_links{job="andante",instance="node-1:7401"}', values: '2x60' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-1:7401",shard="0"}', values: '0 3 0 12 0x56' }
      - { series: 'andante_skew_margin_ms{job="andante",instance="node-1:7401"}', values: '5000x60' }
      - { series: 'andante_transport_working_links{job="andante",instance="node-2:7401"}', values: '2x60' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-2:7401",shard="0"}', values: '0 3 0 12 0x56' }
      - { series: 'andante_skew_margin_ms{job="andante",instance="node-2:7401"}', values: '5000x60' }
      - { series: 'andante_transport_working_links{job="andante",instance="node-3:7401"}', values: '2x60' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-3:7401",shard="0"}', values: '0 3 0 12 0x56' }
      - { series: 'andante_skew_margin_ms{job="andante",instance="node-3:7401"}', values: '5000x60' }
      - { series: 'andante_outcome_events_total{job="andante",instance="node-1:7401",status="billed"}', values: '0+6000x60' }
      - { series: 'andante_outcome_events_total{job="andante",instance="node-1:7401",status="refused_closed"}', values: '0+6x60' }
      - { series: 'andante_outcome_events_total{job="andante",instance="node-1:7401",status="unavailable"}', values: '0x60' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Score",code="OK"}', values: '0+6000x60' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Score",code="UNAVAILABLE"}', values: '0x60' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Score",code="CANCELLED"}', values: '0+60x60' }
      - { series: 'andante_claim_quotes_total{job="andante",instance="node-1:7401",status="placed"}', values: '0+6000x60' }
      - { series: 'andante_claim_quotes_total{job="andante",instance="node-1:7401",status="frequency_cap"}', values: '0+600x60' }
      - { series: 'andante_claim_quotes_total{job="andante",instance="node-1:7401",status="unavailable"}', values: '0+60x60' }
      - { series: 'andante_score_missing_shards_total{job="andante",instance="node-1:7401",reason="deadline"}', values: '0+6x60' }
      - { series: 'andante_rpc_duration_seconds_bucket{job="andante",instance="node-1:7401",method="Score",le="0.005"}', values: '0+6000x60' }
      - { series: 'andante_rpc_duration_seconds_bucket{job="andante",instance="node-1:7401",method="Score",le="+Inf"}', values: '0+6000x60' }
      - { series: 'andante_queue_seconds_bucket{job="andante",instance="node-1:7401",le="0.002"}', values: '0+3000x60' }
      - { series: 'andante_queue_seconds_bucket{job="andante",instance="node-1:7401",le="+Inf"}', values: '0+3000x60' }
      - { series: 'andante_shard_tick_lag_seconds_bucket{job="andante",instance="node-1:7401",le="0.01"}', values: '0+600x60' }
      - { series: 'andante_shard_tick_lag_seconds_bucket{job="andante",instance="node-1:7401",le="+Inf"}', values: '0+600x60' }
      - { series: 'andante_snapshot_failed_snapshots_total{job="andante",instance="node-1:7401"}', values: '0x30 1x30' }
      - { series: 'andante_grpc_failed_handshakes_total{job="andante",instance="node-1:7401"}', values: '0+1x60' }
      - { series: 'andante_grpc_open_connections{job="andante",instance="node-1:7401"}', values: '600x60' }
      - { series: 'andante_authority_expiry_seconds{job="andante",instance="node-1:7401"}', values: '8640000x60' }
      - { series: 'andante_peer_certificate_expiry_seconds{job="andante",instance="node-1:7401"}', values: '864000x60' }
      # The second node has no certificate.
      - { series: 'andante_authority_expiry_seconds{job="andante",instance="node-2:7401"}', values: '0x60' }
      - { series: 'andante_peer_certificate_expiry_seconds{job="andante",instance="node-2:7401"}', values: '0x60' }
      - { series: 'andante_certificate_expiry_seconds{job="andante",instance="node-1:7401"}', values: '864000x60' }
      - { series: 'andante_certificate_expiry_seconds{job="andante",instance="node-2:7401"}', values: '0x60' }
      - { series: 'andante_clock_trusted_bool{job="andante",instance="node-1:7401"}', values: '1x60' }
      - { series: 'andante_quarantined_actors{job="andante",instance="node-1:7401"}', values: '0x60' }
      # A campaign is blocked for ten minutes.
      - { series: 'andante_attention_campaigns{job="andante",instance="node-1:7401",kind="blocked"}', values: '0x35 1x9 0x15' }
      - { series: 'andante_actor_restarts_total{job="andante",instance="node-1:7401"}', values: '0x30 1x30' }
      - { series: 'andante_cell_suspensions_total{job="andante",instance="node-1:7401"}', values: '0x30 3x30' }
      - { series: 'andante_disk_low_bool{job="andante",instance="node-1:7401"}', values: '0x60' }
      - { series: 'andante_disk_full_bool{job="andante",instance="node-1:7401"}', values: '0x60' }
      - { series: 'andante_records_waiting_seconds{job="andante",instance="node-1:7401"}', values: '0 1 0 2 0x56' }
      - { series: 'andante_refused_copies{job="andante",instance="node-1:7401"}', values: '0x60' }
      # A reader lost rows long ago. Its shard changes its leader, and is counted twice for a moment.
      - { series: 'andante_feed_dropped_rows{job="andante",instance="node-1:7401",reader="parquet"}', values: '70x43 0x16' }
      - { series: 'andante_feed_dropped_rows{job="andante",instance="node-2:7401",reader="parquet"}', values: '0x42 70x17' }
      - { series: 'andante_feed_lag_seconds{job="andante",instance="node-1:7401",reader="parquet"}', values: '300x60' }
      - { series: 'andante_feed_backlog_bytes{job="andante",instance="node-1:7401"}', values: '16000000x60' }
      - { series: 'andante_feed_limit_bytes{job="andante",instance="node-1:7401"}', values: '67108864x60' }
      - { series: 'andante_feed_backlog_bytes{job="andante",instance="node-2:7401"}', values: '0x60' }
      - { series: 'andante_feed_limit_bytes{job="andante",instance="node-2:7401"}', values: '0x60' }
      # An hourly backup that takes some minutes. The second node has not heard of the schedule yet.
      - { series: 'andante_backup_age_seconds{job="andante",instance="node-1:7401"}', values: '300+60x60' }
      - { series: 'andante_backup_interval_seconds{job="andante",instance="node-1:7401"}', values: '3600x60' }
      - { series: 'andante_backup_age_seconds{job="andante",instance="node-2:7401"}', values: '0x60' }
      - { series: 'andante_backup_interval_seconds{job="andante",instance="node-2:7401"}', values: '0x60' }
      - { series: 'andante_arriving_shards{job="andante",instance="node-1:7401"}', values: '0x10 8 4 1 0x50' }
      - { series: 'andante_leading_shards{job="andante",instance="node-1:7401"}', values: '1x30 0x30' }
      - { series: 'andante_leading_shards{job="andante",instance="node-2:7401"}', values: '0x30 1x30' }
      - { series: 'andante_under_replicated_shards{job="andante",instance="node-1:7401"}', values: '0x10 8 4 1 0x50' }
      - { series: 'andante_failed_operations{job="andante",instance="node-1:7401"}', values: '0x60' }
      - { series: 'andante_open_operations{job="andante",instance="node-1:7401"}', values: '0x20 1x40' }
      - { series: 'andante_cordoned_nodes{job="andante",instance="node-1:7401"}', values: '0x10 1x50' }
      - { series: 'andante_log_syncs_total{job="andante",instance="node-1:7401"}', values: '0+6000x60' }
      - { series: 'andante_log_sync_micros_total{job="andante",instance="node-1:7401"}', values: '0+1200000x60' }
    alert_rule_test:
      - { alertname: AndanteNodeDown, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteNodesNotScraped, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteNotScraped, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteQuorumInDanger, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteShardsLeaderless, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteLinksBroken, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteSnapshotsFail, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteShardsDontArrive, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteShardsUnderReplicated, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteZoneIsCritical, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteNodeCopied, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteOperationFailed, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteOperationOpen, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteNodesCordoned, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteCatalogBehind, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteSettingsDiffer, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteOutcomesNotTaken, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteOutcomesRefused, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteRequestsFail, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteScoresTooLate, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteScoresIncomplete, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteScoresSlow, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteClaimsUnavailable, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteOverloaded, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteConnectionsRunOut, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteCertificateExpires, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteAuthorityExpires, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteHandshakesFail, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteClockUntrusted, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteCampaignsQuarantined, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteCampaignsNeedAttention, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteActorsFail, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteDiskLow, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteDiskFull, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteDiskSlow, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteStateStoreHangs, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteBackupOverdue, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteTicksLate, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteFeedLags, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteFeedBacklogFills, eval_time: 45m, exp_alerts: [] }
      - { alertname: AndanteFeedRowsDropped, eval_time: 45m, exp_alerts: [] }

  - name: a node that answers no scrape for two minutes
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1:7401"}', values: '1x10' }
      - { series: 'up{job="andante",instance="node-2:7401"}', values: '1 1 1 0x7' }
    alert_rule_test:
      - alertname: AndanteNodeDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: { instance: "node-2:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-2:7401 does not answer, so the cluster may not survive another failure"
              runbook: deploy/alerts.md#andantenodedown

  - name: two of three nodes down
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1:7401"}', values: '1x10' }
      - { series: 'up{job="andante",instance="node-2:7401"}', values: '0x10' }
      - { series: 'up{job="andante",instance="node-3:7401"}', values: '0x10' }
    alert_rule_test:
      - alertname: AndanteQuorumInDanger
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "2 nodes are down, so shards may have lost their majority"
              runbook: deploy/alerts.md#andantequorumindanger

  - name: service discovery has forgotten two of three nodes, whose shards have no leader
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="andante-0"}', values: '1x20' }
      - { series: 'up{job="andante",instance="andante-1"}', values: '1x5 stale' }
      - { series: 'up{job="andante",instance="andante-2"}', values: '1x5 stale' }
      - { series: 'andante_known_nodes{job="andante",instance="andante-0"}', values: '3x20' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="andante-0",shard="0"}', values: '0x20' }
      - { series: 'andante_leading_shards{job="andante",instance="andante-0"}', values: '0x20' }
    alert_rule_test:
      - alertname: AndanteNodesNotScraped
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "Prometheus does not know 2 of the cluster's nodes. They are gone or missing from its configuration"
              runbook: deploy/alerts.md#andantenodesnotscraped
      - alertname: AndanteQuorumInDanger
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "2 nodes are down, so shards may have lost their majority"
              runbook: deploy/alerts.md#andantequorumindanger
      # Prometheus cannot know whether the missing nodes lead any shards, so this alert stays quiet.
      - { alertname: AndanteShardsLeaderless, eval_time: 15m, exp_alerts: [] }

  - name: the job has the name of the Kubernetes service
    interval: 1m
    input_series:
      - { series: 'up{job="andante-peers",instance="andante-0"}', values: '1x10' }
    alert_rule_test:
      - alertname: AndanteNotScraped
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "Prometheus has no Andante targets. Either all nodes are gone, or the job has another name"
              runbook: deploy/alerts.md#andantenotscraped

  - name: three nodes are up, and one of them reaches one other only
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1:7401"}', values: '1x10' }
      - { series: 'up{job="andante",instance="node-2:7401"}', values: '1x10' }
      - { series: 'up{job="andante",instance="node-3:7401"}', values: '1x10' }
      - { series: 'andante_transport_working_links{job="andante",instance="node-1:7401"}', values: '2x10' }
      - { series: 'andante_transport_working_links{job="andante",instance="node-2:7401"}', values: '1x10' }
      - { series: 'andante_transport_working_links{job="andante",instance="node-3:7401"}', values: '2x10' }
    alert_rule_test:
      - alertname: AndanteLinksBroken
        eval_time: 6m
        exp_alerts:
          - exp_labels: { instance: "node-2:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-2:7401 can reach only 1 of the other nodes that are up"
              runbook: deploy/alerts.md#andantelinksbroken

  - name: a node reaches another one only through a third
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1:7401"}', values: '1x10' }
      - { series: 'up{job="andante",instance="node-2:7401"}', values: '1x10' }
      - { series: 'up{job="andante",instance="node-3:7401"}', values: '1x10' }
      - { series: 'andante_transport_working_links{job="andante",instance="node-1:7401"}', values: '2x10' }
      - { series: 'andante_relayed_peers{job="andante",instance="node-1:7401"}', values: '1x10' }
    alert_rule_test:
      - alertname: AndanteLinksBroken
        eval_time: 6m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-1:7401 can reach only 1 of the other nodes that are up"
              runbook: deploy/alerts.md#andantelinksbroken

  - name: one snapshot after the other fails
    interval: 1m
    input_series:
      - { series: 'andante_snapshot_failed_snapshots_total{job="andante",instance="node-1:7401"}', values: '0+1x30' }
    alert_rule_test:
      - alertname: AndanteSnapshotsFail
        eval_time: 30m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Snapshots to or from node-1:7401 keep failing, so a replica cannot catch up"
              runbook: deploy/alerts.md#andantesnapshotsfail

  - name: a node that can follow no replica of one shard, and one that is far behind
    interval: 1m
    input_series:
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-1:7401",shard="0"}', values: '0x10' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-1:7401",shard="1"}', values: '-1x10' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-2:7401",shard="0"}', values: '20000x10' }
    alert_rule_test:
      - alertname: AndanteCatalogBehind
        eval_time: 6m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-1:7401 is scoring with an outdated or incomplete list of campaigns"
              runbook: deploy/alerts.md#andantecatalogbehind
          - exp_labels: { instance: "node-2:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-2:7401 is scoring with an outdated or incomplete list of campaigns"
              runbook: deploy/alerts.md#andantecatalogbehind

  - name: one node did not hear of a change
    interval: 1m
    input_series:
      - { series: 'andante_skew_margin_ms{job="andante",instance="node-1:7401"}', values: '8000x20' }
      - { series: 'andante_skew_margin_ms{job="andante",instance="node-2:7401"}', values: '5000x20' }
    alert_rule_test:
      - alertname: AndanteSettingsDiffer
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "The nodes use different cluster settings, because one gets no updates from the directory"
              runbook: deploy/alerts.md#andantesettingsdiffer

  - name: a shard without a majority
    interval: 1m
    input_series:
      - { series: 'andante_outcome_events_total{job="andante",instance="node-1:7401",status="billed"}', values: '0+90x10' }
      - { series: 'andante_outcome_events_total{job="andante",instance="node-1:7401",status="unavailable"}', values: '0+10x10' }
    alert_rule_test:
      - alertname: AndanteOutcomesNotTaken
        eval_time: 8m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "10% of outcomes could not be processed and must be reported again"
              runbook: deploy/alerts.md#andanteoutcomesnottaken

  - name: a client that reports too late
    interval: 1m
    input_series:
      - { series: 'andante_outcome_events_total{job="andante",instance="node-1:7401",status="billed"}', values: '0+95x40' }
      - { series: 'andante_outcome_events_total{job="andante",instance="node-1:7401",status="refused_closed"}', values: '0+5x40' }
    alert_rule_test:
      - alertname: AndanteOutcomesRefused
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: andante, status: refused_closed, severity: warning }
            exp_annotations:
              summary: "5% of outcomes are refused with the status refused_closed"
              runbook: deploy/alerts.md#andanteoutcomesrefused

  - name: half of the reports fail; what callers did wrong does not count
    interval: 1m
    input_series:
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Report",code="OK"}', values: '0+50x20' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Report",code="UNAVAILABLE"}', values: '0+50x20' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="CreateCampaign",code="INVALID_ARGUMENT"}', values: '0+50x20' }
    alert_rule_test:
      - alertname: AndanteRequestsFail
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: andante, method: Report, severity: critical }
            exp_annotations:
              summary: "50% of the Report requests fail"
              runbook: deploy/alerts.md#andanterequestsfail

  - name: a tenth of the scores and a fifth of the claims are too late for their callers
    interval: 1m
    input_series:
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Score",code="OK"}', values: '0+90x20' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Score",code="CANCELLED"}', values: '0+10x20' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Claim",code="OK"}', values: '0+8x20' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Claim",code="CANCELLED"}', values: '0+2x20' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="WatchCampaign",code="CANCELLED"}', values: '0+50x20' }
    alert_rule_test:
      - alertname: AndanteScoresTooLate
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: andante, method: Claim, severity: critical }
            exp_annotations:
              summary: "Callers cancelled 20% of the Claim requests, probably on a timeout"
              runbook: deploy/alerts.md#andantescorestoolate
          - exp_labels: { job: andante, method: Score, severity: critical }
            exp_annotations:
              summary: "Callers cancelled 10% of the Score requests, probably on a timeout"
              runbook: deploy/alerts.md#andantescorestoolate

  - name: every tenth reply lacks a shard
    interval: 1m
    input_series:
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="Score",code="OK"}', values: '0+600x20' }
      - { series: 'andante_score_missing_shards_total{job="andante",instance="node-1:7401",reason="no_leader"}', values: '0+60x20' }
      - { series: 'andante_score_missing_shards_total{job="andante",instance="node-1:7401",reason="deadline"}', values: '0x20' }
    alert_rule_test:
      - alertname: AndanteScoresIncomplete
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: andante, reason: no_leader, severity: warning }
            exp_annotations:
              summary: "Score replies are missing shards (no_leader), so some campaigns are not promoted"
              runbook: deploy/alerts.md#andantescoresincomplete

  - name: five scores in a hundred take 100 to 200 ms
    interval: 1m
    input_series:
      - { series: 'andante_rpc_duration_seconds_bucket{job="andante",instance="node-1:7401",method="Score",le="0.1"}', values: '0+95x20' }
      - { series: 'andante_rpc_duration_seconds_bucket{job="andante",instance="node-1:7401",method="Score",le="0.2"}', values: '0+100x20' }
      - { series: 'andante_rpc_duration_seconds_bucket{job="andante",instance="node-1:7401",method="Score",le="+Inf"}', values: '0+100x20' }
    alert_rule_test:
      - alertname: AndanteScoresSlow
        eval_time: 16m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "The slowest 1% of score requests take 180ms or longer"
              runbook: deploy/alerts.md#andantescoresslow

  - name: a tenth of the quotes gets no token in time
    interval: 1m
    input_series:
      - { series: 'andante_claim_quotes_total{job="andante",instance="node-1:7401",status="placed"}', values: '0+90x20' }
      - { series: 'andante_claim_quotes_total{job="andante",instance="node-1:7401",status="unavailable"}', values: '0+10x20' }
    alert_rule_test:
      - alertname: AndanteClaimsUnavailable
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "10% of the claimed quotes get no token before the deadline"
              runbook: deploy/alerts.md#andanteclaimsunavailable

  - name: every task waits 50 to 100 ms
    interval: 1m
    input_series:
      - { series: 'andante_queue_seconds_bucket{job="andante",instance="node-1:7401",le="0.05"}', values: '0x20' }
      - { series: 'andante_queue_seconds_bucket{job="andante",instance="node-1:7401",le="0.1"}', values: '0+100x20' }
      - { series: 'andante_queue_seconds_bucket{job="andante",instance="node-1:7401",le="+Inf"}', values: '0+100x20' }
    alert_rule_test:
      - alertname: AndanteOverloaded
        eval_time: 11m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-1:7401 is overloaded. Tasks wait for a CPU for 95ms"
              runbook: deploy/alerts.md#andanteoverloaded

  - name: a busy node refuses reports, and one label exceeds its share of the watches
    interval: 1m
    input_series:
      - { series: 'andante_work_shed_calls_total{job="andante",instance="node-1:7401",class="bulk",pool="reports",reason="overload"}', values: '0+5x30' }
      - { series: 'andante_work_shed_calls_total{job="andante",instance="node-1:7401",class="bulk",pool="watches",reason="share"}', values: '0+50x30' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="GetReport",code="RESOURCE_EXHAUSTED"}', values: '0+5x30' }
      - { series: 'andante_rpc_requests_total{job="andante",instance="node-1:7401",method="WatchPacing",code="RESOURCE_EXHAUSTED"}', values: '0+50x30' }
    alert_rule_test:
      - { alertname: AndanteRequestsFail, eval_time: 20m, exp_alerts: [] }
      - alertname: AndanteWorkRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, class: bulk, pool: reports, reason: overload, severity: warning }
            exp_annotations:
              summary: "Node node-1:7401 keeps refusing reports (overload)"
              runbook: deploy/alerts.md#andanteworkrefused

  - name: a service that opens a connection for each request
    interval: 1m
    input_series:
      - { series: 'andante_grpc_open_connections{job="andante",instance="node-1:7401"}', values: '100 1000x10' }
    alert_rule_test:
      - alertname: AndanteConnectionsRunOut
        eval_time: 7m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "1000 connections are open on node-1:7401, which is close to the limit"
              runbook: deploy/alerts.md#andanteconnectionsrunout

  - name: a fleet that fits the limit of only one node
    interval: 1m
    input_series:
      - { series: 'andante_grpc_open_connections{job="andante",instance="node-1:7401"}', values: '5000x10' }
      - { series: 'andante_grpc_allowed_connections{job="andante",instance="node-1:7401"}', values: '16384x10' }
      - { series: 'andante_grpc_open_connections{job="andante",instance="node-2:7401"}', values: '512x10' }
      - { series: 'andante_grpc_allowed_connections{job="andante",instance="node-2:7401"}', values: '512x10' }
    alert_rule_test:
      - alertname: AndanteConnectionsRunOut
        eval_time: 7m
        exp_alerts:
          - exp_labels: { instance: "node-2:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "512 connections are open on node-2:7401, which is close to the limit"
              runbook: deploy/alerts.md#andanteconnectionsrunout

  - name: a certificate that nobody has renewed two days before its end
    interval: 1m
    input_series:
      - { series: 'andante_certificate_expiry_seconds{job="andante",instance="node-1:7401"}', values: '174000x30' }
      - { series: 'andante_peer_certificate_expiry_seconds{job="andante",instance="node-2:7401"}', values: '87600x30' }
    alert_rule_test:
      - alertname: AndanteCertificateExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "The certificate of node-1:7401 expires in 2d 0h 0m 0s"
              runbook: deploy/alerts.md#andantecertificateexpires
          - exp_labels: { instance: "node-2:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "The certificate of node-2:7401 expires in 1d 0h 0m 0s"
              runbook: deploy/alerts.md#andantecertificateexpires

  - name: an authority that two nodes report 80 days before its end
    interval: 1m
    input_series:
      - { series: 'andante_authority_expiry_seconds{job="andante",instance="node-1:7401"}', values: '6913200x30' }
      - { series: 'andante_authority_expiry_seconds{job="andante",instance="node-2:7401"}', values: '6913200x30' }
    alert_rule_test:
      - alertname: AndanteAuthorityExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "The cluster's certificate authority expires in 80d 0h 0m 0s"
              runbook: deploy/alerts.md#andanteauthorityexpires

  - name: a client with the wrong authority tries once a second
    interval: 1m
    input_series:
      - { series: 'andante_grpc_failed_handshakes_total{job="andante",instance="node-1:7401"}', values: '0+60x30' }
    alert_rule_test:
      - alertname: AndanteHandshakesFail
        eval_time: 22m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "TLS handshakes of clients are failing on node-1:7401"
              runbook: deploy/alerts.md#andantehandshakesfail

  - name: a clock that stepped
    interval: 1m
    input_series:
      - { series: 'andante_clock_trusted_bool{job="andante",instance="node-1:7401"}', values: '1 0x10' }
    alert_rule_test:
      - alertname: AndanteClockUntrusted
        eval_time: 4m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: critical }
            exp_annotations:
              summary: "Node node-1:7401 does not trust its clock, so unused money stays reserved"
              runbook: deploy/alerts.md#andanteclockuntrusted

  - name: two campaigns in quarantine
    interval: 1m
    input_series:
      - { series: 'andante_quarantined_actors{job="andante",instance="node-1:7401"}', values: '0 2x10' }
    alert_rule_test:
      - alertname: AndanteCampaignsQuarantined
        eval_time: 3m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "2 campaign(s) on node-1:7401 are quarantined and get no placements"
              runbook: deploy/alerts.md#andantecampaignsquarantined

  - name: three campaigns are behind while their shards change leaders
    interval: 1m
    input_series:
      - { series: 'andante_attention_campaigns{job="andante",instance="node-1:7401",kind="behind"}', values: '3x19 0x20' }
      - { series: 'andante_attention_campaigns{job="andante",instance="node-2:7401",kind="behind"}', values: '0x20 2x19' }
      - { series: 'andante_attention_campaigns{job="andante",instance="node-3:7401",kind="behind"}', values: '0x20 1x19' }
    alert_rule_test:
      - alertname: AndanteCampaignsNeedAttention
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: andante, kind: behind, severity: warning }
            exp_annotations:
              summary: "3 campaign(s) need attention (behind)"
              runbook: deploy/alerts.md#andantecampaignsneedattention

  - name: an actor that fails every minute
    interval: 1m
    input_series:
      - { series: 'andante_actor_restarts_total{job="andante",instance="node-1:7401"}', values: '0+1x20' }
      - { series: 'andante_cell_suspensions_total{job="andante",instance="node-1:7401"}', values: '0x20' }
    alert_rule_test:
      - alertname: AndanteActorsFail
        eval_time: 15m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Campaign actors on node-1:7401 are failing or hanging, which interrupts their delivery"
              runbook: deploy/alerts.md#andanteactorsfail

  - name: shards that nobody leads though the nodes are up
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1:7401"}', values: '1x20' }
      - { series: 'up{job="andante",instance="node-2:7401"}', values: '1x10 0x10' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-1:7401",shard="0"}', values: '0x20' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-1:7401",shard="1"}', values: '0x20' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-1:7401",shard="2"}', values: '0x20' }
      - { series: 'andante_catalog_lag_entries{job="andante",instance="node-2:7401",shard="0"}', values: '0x20' }
      - { series: 'andante_leading_shards{job="andante",instance="node-1:7401"}', values: '2 0x20' }
      - { series: 'andante_leading_shards{job="andante",instance="node-2:7401"}', values: '1x20' }
    alert_rule_test:
      - alertname: AndanteShardsLeaderless
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "All nodes are up, but 2 shard(s) have no leader and cannot accept outcomes or changes"
              runbook: deploy/alerts.md#andanteshardsleaderless
      - { alertname: AndanteShardsLeaderless, eval_time: 15m, exp_alerts: [] }

  - name: shards that are on their way for half an hour
    interval: 1m
    input_series:
      - { series: 'andante_arriving_shards{job="andante",instance="node-1:7401"}', values: '0 2x40' }
      - { series: 'andante_arriving_shards{job="andante",instance="node-2:7401"}', values: '0 2x40' }
    alert_rule_test:
      - alertname: AndanteShardsDontArrive
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "2 shard(s) have been moving to other nodes for 30 minutes"
              runbook: deploy/alerts.md#andanteshardsdontarrive

  - name: a majority that stays in one zone
    interval: 1m
    input_series:
      - { series: 'andante_critical_zones{job="andante",instance="node-1:7401"}', values: '0 1x40' }
      - { series: 'andante_critical_zones{job="andante",instance="node-2:7401"}', values: '0x40' }
    alert_rule_test:
      - { alertname: AndanteZoneIsCritical, eval_time: 25m, exp_alerts: [] }
      - alertname: AndanteZoneIsCritical
        eval_time: 32m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "For 30 minutes, the cluster has had 1 zone(s) whose loss it would not survive"
              runbook: deploy/alerts.md#andantezoneiscritical

  - name: a dead node whose replicas nobody takes, and whose replacement failed
    interval: 1m
    input_series:
      - { series: 'andante_under_replicated_shards{job="andante",instance="node-1:7401"}', values: '0 12x20' }
      - { series: 'andante_under_replicated_shards{job="andante",instance="node-2:7401"}', values: '0x20' }
      - { series: 'andante_failed_operations{job="andante",instance="node-1:7401"}', values: '0x10 1x10' }
    alert_rule_test:
      - alertname: AndanteShardsUnderReplicated
        eval_time: 17m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "12 shard(s) have had too few working replicas for 15 minutes"
              runbook: deploy/alerts.md#andanteshardsunderreplicated
      - alertname: AndanteOperationFailed
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "1 operation(s) on shards or nodes failed within the last hour"
              runbook: deploy/alerts.md#andanteoperationfailed

  - name: an operation that nobody ended
    interval: 1m
    input_series:
      - { series: 'andante_open_operations{job="andante",instance="node-1:7401"}', values: '0 1x400' }
    alert_rule_test:
      - alertname: AndanteOperationOpen
        eval_time: 6h5m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "1 operation(s) have been unfinished for six hours, and may be paused or stuck"
              runbook: deploy/alerts.md#andanteoperationopen

  - name: a cordon that nobody took away
    interval: 1m
    input_series:
      - { series: 'andante_cordoned_nodes{job="andante",instance="node-1:7401"}', values: '0 1x1600' }
    alert_rule_test:
      - alertname: AndanteNodesCordoned
        eval_time: 26h
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "1 node(s) have been cordoned for a day. Check whether the cordon is still needed"
              runbook: deploy/alerts.md#andantenodescordoned

  - name: a disk that is nearly full
    interval: 1m
    input_series:
      - { series: 'andante_disk_low_bool{job="andante",instance="node-1:7401"}', values: '0 1x10' }
    alert_rule_test:
      - alertname: AndanteDiskLow
        eval_time: 3m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: critical }
            exp_annotations:
              summary: "The disk of node-1:7401 is nearly full, so new campaigns are refused"
              runbook: deploy/alerts.md#andantedisklow

  - name: a disk with hardly any space left
    interval: 1m
    input_series:
      - { series: 'andante_disk_full_bool{job="andante",instance="node-1:7401"}', values: '0 1x10' }
    alert_rule_test:
      - alertname: AndanteDiskFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: critical }
            exp_annotations:
              summary: "The disk of node-1:7401 is full. The campaigns that this node leads cannot deliver"
              runbook: deploy/alerts.md#andantediskfull

  - name: a sync takes 80 ms
    interval: 1m
    input_series:
      - { series: 'andante_log_syncs_total{job="andante",instance="node-1:7401"}', values: '0+600x20' }
      - { series: 'andante_log_sync_micros_total{job="andante",instance="node-1:7401"}', values: '0+48000000x20' }
    alert_rule_test:
      - alertname: AndanteDiskSlow
        eval_time: 16m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "A disk sync takes 80000 microseconds on node-1:7401, which slows down all writes"
              runbook: deploy/alerts.md#andantediskslow

  - name: somebody has started a node from a copy of its disk
    interval: 1m
    input_series:
      - { series: 'andante_refused_copies{job="andante",instance="node-1:7401"}', values: '0x5 1x5' }
      - { series: 'andante_refused_copies{job="andante",instance="node-2:7401"}', values: '0x10' }
    alert_rule_test:
      - alertname: AndanteNodeCopied
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "A node that was started from copied data was refused. Check that the original is running"
              runbook: deploy/alerts.md#andantenodecopied

  - name: the replicas of two shards differ
    interval: 1m
    input_series:
      - { series: 'andante_diverged_shards{job="andante",instance="node-1:7401"}', values: '0x5 2x5' }
      - { series: 'andante_diverged_shards{job="andante",instance="node-2:7401"}', values: '0x10' }
    alert_rule_test:
      - alertname: AndanteReplicasDiffer
        eval_time: 4m
      - alertname: AndanteReplicasDiffer
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "The replicas of 2 shard(s) have different data"
              runbook: deploy/alerts.md#andantereplicasdiffer

  - name: a state store that writes nothing
    interval: 1m
    input_series:
      - { series: 'andante_records_waiting_seconds{job="andante",instance="node-1:7401"}', values: '0 60 120 180 240' }
    alert_rule_test:
      - alertname: AndanteStateStoreHangs
        eval_time: 3m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: critical }
            exp_annotations:
              summary: "The state store of node-1:7401 has written nothing for 3m 0s"
              runbook: deploy/alerts.md#andantestatestorehangs

  - name: an hourly backup that failed twice
    interval: 1m
    input_series:
      - { series: 'andante_backup_age_seconds{job="andante",instance="node-1:7401"}', values: '7200+60x10' }
      - { series: 'andante_backup_interval_seconds{job="andante",instance="node-1:7401"}', values: '3600x10' }
    alert_rule_test:
      - alertname: AndanteBackupOverdue
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "The latest backup is 2h 6m 0s old, so the next one is overdue"
              runbook: deploy/alerts.md#andantebackupoverdue

  - name: ticks begin one to two seconds late
    interval: 1m
    input_series:
      - { series: 'andante_shard_tick_lag_seconds_bucket{job="andante",instance="node-1:7401",le="1.0"}', values: '0x20' }
      - { series: 'andante_shard_tick_lag_seconds_bucket{job="andante",instance="node-1:7401",le="2.0"}', values: '0+100x20' }
      - { series: 'andante_shard_tick_lag_seconds_bucket{job="andante",instance="node-1:7401",le="+Inf"}', values: '0+100x20' }
    alert_rule_test:
      - alertname: AndanteTicksLate
        eval_time: 16m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Ticks on node-1:7401 start up to 1.99s late, so pacing reacts slowly"
              runbook: deploy/alerts.md#andantetickslate

  - name: one reader of play logs waits, one gets its plays too late, and one finds no tokens
    interval: 1m
    input_series:
      - { series: 'andante_ingest_waiting_seconds{job="andante-ingest",instance="a:7403"}', values: '0+60x20' }
      - { series: 'andante_ingest_waiting_seconds{job="andante-ingest",instance="b:7403"}', values: '0x20' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",instance="a:7403",result="billed"}', values: '0+99x20' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",instance="a:7403",result="bad"}', values: '0+1x20' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",instance="b:7403",result="billed"}', values: '0+90x20' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",instance="b:7403",result="too_late"}', values: '0+10x20' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",instance="c:7403",result="billed"}', values: '0x1520' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",instance="c:7403",result="no_token"}', values: '0+9x1520' }
    alert_rule_test:
      - alertname: AndanteIngestStalls
        eval_time: 10m
        exp_alerts:
          - exp_labels: { instance: "a:7403", job: andante-ingest, severity: critical }
            exp_annotations:
              summary: "The reader of play logs on a:7403 is down or waiting, so plays are not billed"
              runbook: deploy/alerts.md#andanteingeststalls
      - alertname: AndanteIngestLosesPlays
        eval_time: 10m
        exp_alerts:
          - exp_labels: { instance: "b:7403", job: andante-ingest, severity: warning }
            exp_annotations:
              summary: "The reader of play logs on b:7403 rejects many rows, or a whole file"
              runbook: deploy/alerts.md#andanteingestlosesplays
      - alertname: AndanteIngestFindsNoPlays
        eval_time: 25h10m
        exp_alerts:
          - exp_labels: { instance: "c:7403", job: andante-ingest, severity: warning }
            exp_annotations:
              summary: "The reader of play logs on c:7403 has found no token for more than a day"
              runbook: deploy/alerts.md#andanteingestfindsnoplays

  - name: one table is nearly full
    interval: 1m
    input_series:
      - { series: 'andante_table_fill_ratio{job="andante",instance="node-1:7401",table="surfaces"}', values: '0.9x20' }
      - { series: 'andante_table_fill_ratio{job="andante",instance="node-2:7401",table="surfaces"}', values: '0.9x20' }
      - { series: 'andante_table_fill_ratio{job="andante",instance="node-1:7401",table="nodes"}', values: '0.5x20' }
    alert_rule_test:
      - alertname: AndanteTableFills
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: andante, table: surfaces, severity: warning }
            exp_annotations:
              summary: "The table surfaces is 90% full, and refuses new entries at its limit"
              runbook: deploy/alerts.md#andantetablefills

  - name: a reader of the feed has stopped, and the backlog overflows once
    interval: 1m
    input_series:
      - { series: 'andante_feed_lag_seconds{job="andante",instance="node-1:7401",reader="kafka"}', values: '0+60x90' }
      - { series: 'andante_feed_lag_seconds{job="andante",instance="node-1:7401",reader="parquet"}', values: '200x90' }
      - { series: 'andante_feed_backlog_bytes{job="andante",instance="node-1:7401"}', values: '0+1000x50 0x40' }
      - { series: 'andante_feed_limit_bytes{job="andante",instance="node-1:7401"}', values: '50000x90' }
      - { series: 'andante_feed_dropped_rows{job="andante",instance="node-1:7401",reader="kafka"}', values: '0x50 120x40' }
      - { series: 'andante_feed_dropped_rows{job="andante",instance="node-1:7401",reader="parquet"}', values: '0x90' }
    alert_rule_test:
      - alertname: AndanteFeedLags
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: andante, reader: kafka, severity: warning }
            exp_annotations:
              summary: "The feed's reader kafka is 40m 0s behind"
              runbook: deploy/alerts.md#andantefeedlags
      - alertname: AndanteFeedBacklogFills
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: andante, severity: warning }
            exp_annotations:
              summary: "A shard's backlog of the feed is 80% full, so rows may soon be dropped"
              runbook: deploy/alerts.md#andantefeedbacklogfills
      - alertname: AndanteFeedRowsDropped
        eval_time: 56m
        exp_alerts:
          - exp_labels: { job: andante, reader: kafka, severity: warning }
            exp_annotations:
              summary: "The feed has dropped 120 rows that the reader kafka had not acknowledged"
              runbook: deploy/alerts.md#andantefeedrowsdropped
      - { alertname: AndanteFeedRowsDropped, eval_time: 80m, exp_alerts: [] }

  - name: a node runs short of everything
    interval: 1m
    input_series:
      - { series: 'andante_unfit_bool{job="andante",instance="node-1:7401"}', values: '1x20' }
      - { series: 'andante_process_resident_memory_bytes{job="andante",instance="node-1:7401"}', values: '800x20' }
      - { series: 'andante_memory_limit_bytes{job="andante",instance="node-1:7401"}', values: '1000x20' }
      - { series: 'andante_dropped_log_lines_total{job="andante",instance="node-1:7401"}', values: '0+5x20' }
      # The second node has no limit.
      - { series: 'andante_process_resident_memory_bytes{job="andante",instance="node-2:7401"}', values: '800x20' }
      - { series: 'andante_memory_limit_bytes{job="andante",instance="node-2:7401"}', values: '0x20' }
    alert_rule_test:
      - alertname: AndanteNodeUnfit
        eval_time: 15m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-1:7401 leads nothing, because of its disk, its link or its data"
              runbook: deploy/alerts.md#andantenodeunfit
      - alertname: AndanteMemoryLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-1:7401 uses 80% of its memory limit"
              runbook: deploy/alerts.md#andantememorylow
      - alertname: AndanteLogLinesDropped
        eval_time: 15m
        exp_alerts:
          - exp_labels: { instance: "node-1:7401", job: andante, severity: warning }
            exp_annotations:
              summary: "Node node-1:7401 drops log lines, because their reader is too slow"
              runbook: deploy/alerts.md#andanteloglinesdropped

  - name: each warning of the status fires until it is gone, and a mere note does not
    interval: 1m
    input_series:
      - { series: 'andante_status_findings{job="andante",kind="calls_fail"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="reports_stopped"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="supervisor_restarts"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="token_expires"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="month_overdue"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="clock_unconfirmed"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="disk_fills"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="work_fails"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="cap_memory_full"}', values: '1x10 0x10' }
      - { series: 'andante_status_findings{job="andante",kind="uneven"}', values: '1x10 0x10' }
    alert_rule_test:
      - alertname: AndanteBillingStops
        eval_time: 8m
        exp_alerts:
          - exp_labels: { job: andante, kind: calls_fail, severity: critical }
            exp_annotations:
              summary: "Promotion or billing has stopped: calls_fail"
              runbook: deploy/alerts.md#andantebillingstops
          - exp_labels: { job: andante, kind: reports_stopped, severity: critical }
            exp_annotations:
              summary: "Promotion or billing has stopped: reports_stopped"
              runbook: deploy/alerts.md#andantebillingstops
          - exp_labels: { job: andante, kind: supervisor_restarts, severity: critical }
            exp_annotations:
              summary: "Promotion or billing has stopped: supervisor_restarts"
              runbook: deploy/alerts.md#andantebillingstops
      - { alertname: AndanteBillingStops, eval_time: 13m, exp_alerts: [] }
      - alertname: AndanteStatusWarns
        eval_time: 8m
        exp_alerts:
          - exp_labels: { job: andante, kind: token_expires, severity: warning }
            exp_annotations:
              summary: "The status has a warning: token_expires"
              runbook: deploy/alerts.md#andantestatuswarns
          - exp_labels: { job: andante, kind: month_overdue, severity: warning }
            exp_annotations:
              summary: "The status has a warning: month_overdue"
              runbook: deploy/alerts.md#andantestatuswarns
          - exp_labels: { job: andante, kind: clock_unconfirmed, severity: warning }
            exp_annotations:
              summary: "The status has a warning: clock_unconfirmed"
              runbook: deploy/alerts.md#andantestatuswarns
          - exp_labels: { job: andante, kind: disk_fills, severity: warning }
            exp_annotations:
              summary: "The status has a warning: disk_fills"
              runbook: deploy/alerts.md#andantestatuswarns
          - exp_labels: { job: andante, kind: work_fails, severity: warning }
            exp_annotations:
              summary: "The status has a warning: work_fails"
              runbook: deploy/alerts.md#andantestatuswarns
          - exp_labels: { job: andante, kind: cap_memory_full, severity: warning }
            exp_annotations:
              summary: "The status has a warning: cap_memory_full"
              runbook: deploy/alerts.md#andantestatuswarns
      - { alertname: AndanteStatusWarns, eval_time: 13m, exp_alerts: [] }
