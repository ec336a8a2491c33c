# Exports the feed as Parquet files. Set the target, store a token and give the service account access to the bucket, as
# described in src/docs/integrate/export.md. Then add this file to the resources in kustomization.yaml.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: andante-feed
  namespace: andante
  # For a workload identity, add the annotation eks.amazonaws.com/role-arn or iam.gke.io/gcp-service-account.
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: andante-feed
  namespace: andante
  labels: { app.kubernetes.io/name: andante-feed }
spec:
  # Several exporters can run at the same time, as they do during an update. Each row is still written once.
  replicas: 1
  selector:
    matchLabels: { app.kubernetes.io/name: andante-feed }
  template:
    metadata:
      labels: { app.kubernetes.io/name: andante-feed }
    spec:
      serviceAccountName: andante-feed
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: feed
          image: andante
          args: [feed, run, "s3://music/andante-feed", --every, 5m]
          env:
            - { name: ANDANTE_ADDR, value: "andante.andante.svc:7400" }
            - { name: ANDANTE_CA, value: /run/andante/ca.pem }
            - { name: ANDANTE_TOKEN_FILE, value: /run/andante/feed-token }
          # This secret may hold further variables, such as AWS_REGION, AWS_ENDPOINT_URL_S3 or access keys.
          envFrom:
            - secretRef: { name: andante-feed, optional: true }
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secrets, mountPath: /run/andante, readOnly: true }
      volumes:
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret: { name: andante, items: [{ key: ca.pem, path: ca.pem }] }
              - secret: { name: andante-feed-token }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: andante-feed
  namespace: andante
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: andante }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: andante-feed }
      ports:
        - { port: 7400 }
