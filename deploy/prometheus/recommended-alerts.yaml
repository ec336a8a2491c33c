# The eight recommended alerts for Andante. They expect one cluster in a Prometheus job named `andante`. Most of them
# follow the findings of `andante cluster status`, which gives the details. src/docs/operate/alerts.md has a runbook for each.
#
# Every node shows the findings. `last_over_time` bridges a failed scrape, and `keep_firing_for` bridges the minutes that a
# restarted node needs to find a problem again.
#
# To link each rule to its runbook in your copy of that page:
#   sed 's,runbook: ,runbook_url: https://git.example/andante/blob/main/,' deploy/prometheus/recommended-alerts.yaml
#
# To apply the rules with the Prometheus Operator:
#   {
#       echo "apiVersion: monitoring.coreos.com/v1"
#       echo "kind: PrometheusRule"
#       echo "metadata: { name: andante, namespace: andante }"
#       echo "spec:"
#       sed 's/^/  /' recommended-alerts.yaml
#   } | kubectl apply -f -
groups:
  - name: andante
    rules:
      - alert: AndanteUnreachable
        # Two failed nodes can cost a shard its majority. Service discovery drops a pod that cannot start, and a removed node
        # may still be a target. The rule therefore compares the nodes that answer with the cluster's members.
        expr: |
          absent(up{job="andante"} == 1)
          or max by (job) (andante_known_nodes{job="andante"}) - count by (job) (up{job="andante"} == 1) >= 2
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot reach several nodes of Andante, or none at all"
          runbook: src/docs/operate/alerts.md#andanteunreachable

      - alert: AndantePromotionStops
        expr: >-
          max by (job, kind) (
            last_over_time(andante_status_findings{kind=~"cluster_paused|upgrade_waits|funnel_stopped|calls_fail|reports_stopped|supervisor_restarts"}[3m])
          ) > 0
        for: 5m
        keep_firing_for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Promotion or billing has stopped: {{ $labels.kind }}"
          runbook: src/docs/operate/alerts.md#andantepromotionstops

      - alert: AndanteClusterInDanger
        expr: >-
          max by (job, kind) (
            last_over_time(andante_status_findings{kind=~"majority_lost|shard_unavailable|replicas_differ|node_copied"}[3m])
            or last_over_time(andante_status_findings{kind=~"disk_full|disk_low|state_store_hangs|clock_untrusted|certificate_expired"}[3m])
          ) > 0
        for: 1m
        keep_firing_for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The cluster is in danger: {{ $labels.kind }}"
          runbook: src/docs/operate/alerts.md#andanteclusterindanger

      - alert: AndantePlayLogsStall
        # The last clause names a reader whose pod cannot start, until it has been gone for a day.
        expr: |
          last_over_time(andante_ingest_waiting_seconds[3m]) > 0
          or up{job="andante-ingest"} == 0
          or (max_over_time(up{job="andante-ingest"}[1d]) unless on (job) up{job="andante-ingest"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The reader of play logs on {{ $labels.instance }} is down or waiting, so plays are not billed"
          runbook: src/docs/operate/alerts.md#andanteplaylogsstall

      - alert: AndanteClusterDegraded
        expr: >-
          max by (job, kind) (
            last_over_time(andante_status_findings{kind=~"node_silent|link_broken|link_fails|replica_stuck|under_replicated|disk_slow"}[3m])
            or last_over_time(andante_status_findings{kind=~"memory_low|catalog_behind|address_unconfirmed|status_outdated"}[3m])
            or label_replace(last_over_time(andante_critical_zones[3m]), "kind", "zone_critical", "", "")
            or label_replace(
              max by (job) (andante_known_nodes{job="andante"}) - count by (job) (up{job="andante"} == 1),
              "kind", "not_scraped", "", ""
            )
          ) > 0
        for: 10m
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The cluster may not survive another failure: {{ $labels.kind }}"
          runbook: src/docs/operate/alerts.md#andanteclusterdegraded

      - alert: AndanteNeedsAttention
        # Rows of play logs without a token are left out, because most plays are not promoted. `increase` would miss a bad
        # file that was found before the first scrape.
        expr: >-
          max by (job, kind) (
            last_over_time(andante_status_findings{kind=~"funnel_doubtful|callers_refused|token_expires|service_impaired|work_fails|feed_lags"}[3m])
            or last_over_time(andante_status_findings{kind=~"limit_near|connections_full|cap_memory_full|disk_fills|backup_overdue"}[3m])
            or last_over_time(andante_status_findings{kind=~"month_overdue|clock_unconfirmed|certificate_expires|no_backups|archive_lags"}[3m])
            or label_replace(
              sum by (job) (rate(andante_ingest_rows_total{result=~"bad|refused|too_late|unknown"}[1h]))
                / sum by (job) (rate(andante_ingest_rows_total{result!~"no_token|ignored"}[1h])) > 0.02
              or sum by (job) (
                (andante_ingest_bad_files_total unless andante_ingest_bad_files_total offset 1h)
                or increase(andante_ingest_bad_files_total[1h])
              ),
              "kind", "play_logs_rejected", "", ""
            )
            or label_replace(
              (sum by (job) (increase(andante_ingest_rows_total{result!~"no_token|ignored"}[26h])) == bool 0)
              and on (job) (up{job="andante-ingest"} offset 26h),
              "kind", "play_logs_empty", "", ""
            )
          ) > 0
        for: 5m
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Andante needs attention: {{ $labels.kind }}"
          runbook: src/docs/operate/alerts.md#andanteneedsattention

      - alert: AndanteLeftUnfinished
        expr: >-
          max by (job, kind) (
            max_over_time(andante_status_findings{kind=~"operation_open|shard_moving|node_cordoned|restoring"}[3m])
          ) > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "Some work on the cluster has been unfinished for six hours: {{ $labels.kind }}"
          runbook: src/docs/operate/alerts.md#andanteleftunfinished

      - alert: AndanteCampaignsLag
        # Only a shard's leader counts its campaigns. The maximum bridges the seconds in which a new leader counts them.
        expr: max_over_time((sum by (job, kind) (andante_attention_campaigns))[5m:1m]) > 0
        for: 30m
        labels: { severity: info }
        annotations:
          summary: "{{ $value }} campaign(s) need attention ({{ $labels.kind }})"
          runbook: src/docs/operate/alerts.md#andantecampaignslag
