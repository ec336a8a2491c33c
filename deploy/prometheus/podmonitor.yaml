# Makes the Prometheus Operator scrape the nodes and the reader of play logs. Some installations select a PodMonitor
# only if it has a certain label, such as `release`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: andante
  namespace: andante
spec:
  selector:
    matchExpressions:
      - { key: app.kubernetes.io/name, operator: In, values: [andante, andante-serve, andante-ingest] }
  # The value of this label becomes the job's name. The alerts expect these names.
  jobLabel: app.kubernetes.io/name
  podMetricsEndpoints:
    - { port: http, interval: 15s }
