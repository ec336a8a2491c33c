# Makes the Prometheus Operator scrape the nodes. Some installations select a PodMonitor only if it has a certain label,
# such as `release`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: andante
  namespace: andante
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: andante }
  # The value of this label becomes the job's name. The alerts expect it to be `andante`.
  jobLabel: app.kubernetes.io/name
  podMetricsEndpoints:
    - { port: http, interval: 15s }
