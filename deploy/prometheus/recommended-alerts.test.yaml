# Tests of recommended-alerts.yaml. Run them with `promtool test rules recommended-alerts.test.yaml`.
rule_files: [recommended-alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a restart, a short refusal, a rebalance, mere notes and a daily log fire nothing
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1"}', values: '1x60' }
      - { series: 'up{job="andante",instance="node-2"}', values: '1x50 0x4 1x5' }
      - { series: 'up{job="andante",instance="node-3"}', values: '1x60' }
      - { series: 'andante_known_nodes{job="andante",instance="node-1"}', values: '3x60' }
      - { series: 'andante_status_findings{job="andante",kind="node_silent"}', values: '0x50 1x4 0x5' }
      - { series: 'andante_status_findings{job="andante",kind="calls_fail"}', values: '0x52 1x2 0x5' }
      - { series: 'andante_status_findings{job="andante",kind="operation_open"}', values: '1x60' }
      - { series: 'andante_status_findings{job="andante",kind="two_nodes"}', values: '1x60' }
      - { series: 'andante_status_findings{job="andante",kind="zone_critical"}', values: '1x60' }
      - { series: 'up{job="andante-ingest",instance="logs"}', values: '1x60' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",result="billed"}', values: '0x60' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 55m, exp_samples: [] }

  - name: two nodes are down, and then all targets are gone
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1"}', values: '1x10 stale' }
      - { series: 'up{job="andante",instance="node-2"}', values: '0x10 stale' }
      - { series: 'andante_known_nodes{job="andante",instance="node-1"}', values: '3x10 stale' }
    alert_rule_test:
      - alertname: AndanteUnreachable
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: andante, severity: critical }
            exp_annotations:
              summary: "Prometheus cannot reach several nodes of Andante, or none at all"
              runbook: src/docs/operate/alerts.md#andanteunreachable
      - alertname: AndanteUnreachable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Prometheus cannot reach several nodes of Andante, or none at all"
              runbook: src/docs/operate/alerts.md#andanteunreachable

  - name: maintenance beside a removed node that is still a target fires nothing critical
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1"}', values: '1x20' }
      - { series: 'up{job="andante",instance="node-2"}', values: '1x20' }
      - { series: 'up{job="andante",instance="node-3"}', values: '0x20' }
      - { series: 'up{job="andante",instance="node-4"}', values: '0x20' }
      - { series: 'andante_known_nodes{job="andante",instance="node-1"}', values: '3x20' }
    promql_expr_test:
      - { expr: 'ALERTS{severity="critical"}', eval_time: 15m, exp_samples: [] }

  - name: neither failed scrapes nor a restart keep an alert from firing
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1"}', values: '1x30' }
      - series: 'andante_status_findings{job="andante",instance="node-1",kind="calls_fail"}'
        values: '1 1 stale 1 1 1 stale 1 1 1 stale 0 0 0 0 1x15'
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{}', value: 1 }] }
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 14m, exp_samples: [{ labels: '{}', value: 1 }] }
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{}', value: 1 }] }

  - name: a reader of play logs finds a bad file before its first scrape, and later vanishes
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1"}', values: '1x120' }
      - { series: 'up{job="andante-ingest",instance="logs"}', values: '1x90 stale' }
      - { series: 'andante_ingest_bad_files_total{job="andante-ingest",instance="logs"}', values: '1x90 stale' }
    promql_expr_test:
      - { expr: 'count(ALERTS{kind="play_logs_rejected"})', eval_time: 10m, exp_samples: [{ labels: '{}', value: 1 }] }
      - { expr: 'ALERTS', eval_time: 80m, exp_samples: [] }
      - expr: 'count(ALERTS{alertname="AndantePlayLogsStall",alertstate="firing"})'
        eval_time: 110m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: findings fire until their remedy
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1"}', values: '1x60' }
      - { series: 'up{job="andante",instance="node-2"}', values: '1x60' }
      - { series: 'up{job="andante",instance="node-3"}', values: '0x20 1x40' }
      - { series: 'andante_known_nodes{job="andante",instance="node-1"}', values: '3x60' }
      - { series: 'andante_status_findings{job="andante",kind="funnel_stopped"}', values: '1x20 0x40' }
      - { series: 'andante_status_findings{job="andante",kind="disk_low"}', values: '1x20 0x40' }
      - { series: 'andante_status_findings{job="andante",kind="under_replicated"}', values: '1x20 0x40' }
      - { series: 'andante_status_findings{job="andante",kind="funnel_doubtful"}', values: '1x20 0x40' }
      - { series: 'up{job="andante-ingest",instance="logs"}', values: '0x20 1x40' }
      - { series: 'andante_attention_campaigns{job="andante",kind="behind"}', values: '2x40 0x20' }
    alert_rule_test:
      - alertname: AndantePromotionStops
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: andante, kind: funnel_stopped, severity: critical }
            exp_annotations:
              summary: "Promotion or billing has stopped: funnel_stopped"
              runbook: src/docs/operate/alerts.md#andantepromotionstops
      - alertname: AndanteClusterInDanger
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: andante, kind: disk_low, severity: critical }
            exp_annotations:
              summary: "The cluster is in danger: disk_low"
              runbook: src/docs/operate/alerts.md#andanteclusterindanger
      - alertname: AndantePlayLogsStall
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: andante-ingest, instance: logs, severity: critical }
            exp_annotations:
              summary: "The reader of play logs on logs is down or waiting, so plays are not billed"
              runbook: src/docs/operate/alerts.md#andanteplaylogsstall
      - alertname: AndanteClusterDegraded
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: andante, kind: under_replicated, severity: warning }
            exp_annotations:
              summary: "The cluster may not survive another failure: under_replicated"
              runbook: src/docs/operate/alerts.md#andanteclusterdegraded
          - exp_labels: { job: andante, kind: not_scraped, severity: warning }
            exp_annotations:
              summary: "The cluster may not survive another failure: not_scraped"
              runbook: src/docs/operate/alerts.md#andanteclusterdegraded
      - alertname: AndanteNeedsAttention
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: andante, kind: funnel_doubtful, severity: warning }
            exp_annotations:
              summary: "Andante needs attention: funnel_doubtful"
              runbook: src/docs/operate/alerts.md#andanteneedsattention
      - alertname: AndanteCampaignsLag
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: andante, kind: behind, severity: info }
            exp_annotations:
              summary: "2 campaign(s) need attention (behind)"
              runbook: src/docs/operate/alerts.md#andantecampaignslag
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 50m, exp_samples: [] }

  - name: a forgotten operation, and play logs that are rejected and then empty
    interval: 1m
    input_series:
      - { series: 'up{job="andante",instance="node-1"}', values: '1x2000' }
      - { series: 'andante_status_findings{job="andante",kind="operation_open"}', values: '1x2000' }
      - { series: 'up{job="andante-ingest",instance="logs"}', values: '1x2000' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",result="billed"}', values: '0+18x60 1080x1940' }
      - { series: 'andante_ingest_rows_total{job="andante-ingest",result="too_late"}', values: '0+2x60 120x1940' }
    alert_rule_test:
      - alertname: AndanteLeftUnfinished
        eval_time: 7h
        exp_alerts:
          - exp_labels: { job: andante, kind: operation_open, severity: warning }
            exp_annotations:
              summary: "Some work on the cluster has been unfinished for six hours: operation_open"
              runbook: src/docs/operate/alerts.md#andanteleftunfinished
      - alertname: AndanteNeedsAttention
        eval_time: 1h
        exp_alerts:
          - exp_labels: { job: andante-ingest, kind: play_logs_rejected, severity: warning }
            exp_annotations:
              summary: "Andante needs attention: play_logs_rejected"
              runbook: src/docs/operate/alerts.md#andanteneedsattention
      - alertname: AndanteNeedsAttention
        eval_time: 20h
      - alertname: AndanteNeedsAttention
        eval_time: 28h
        exp_alerts:
          - exp_labels: { job: andante-ingest, kind: play_logs_empty, severity: warning }
            exp_annotations:
              summary: "Andante needs attention: play_logs_empty"
              runbook: src/docs/operate/alerts.md#andanteneedsattention
