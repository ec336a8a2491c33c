# An example Prometheus configuration for Andante. The alerts expect the job to be named `andante`.
rule_files: [recommended-alerts.yaml]
scrape_configs:
  - job_name: andante
    scrape_interval: 15s
    static_configs:
      # On Kubernetes, list "andante-0.andante-peers.andante.svc:7401" and so on. With fixed names, a pod that cannot
      # start is reported as down, whereas service discovery would drop it.
      - targets: ["node-1.example:7401", "node-2.example:7401", "node-3.example:7401"]
  # Add this job if you run `andante ingest` with --metrics.
  # - job_name: andante-ingest
  #   static_configs:
  #     - targets: ["logs.example:7403"]
