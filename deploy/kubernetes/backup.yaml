# Makes a backup every hour, and archives the logs in between. Set the target, and give the service account access to the bucket,
# as described in src/docs/operate/kubernetes.md. Then add this file to the resources in kustomization.yaml.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: andante-backup
  namespace: andante
  # For a workload identity, add the annotation eks.amazonaws.com/role-arn or iam.gke.io/gcp-service-account.
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: andante-backup
  namespace: andante
  labels: { app.kubernetes.io/name: andante-backup }
spec:
  # The cluster lets only one scheduler work at a time. A new pod takes over at once, or two minutes after a crash.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: andante-backup }
  template:
    metadata:
      labels: { app.kubernetes.io/name: andante-backup }
    spec:
      serviceAccountName: andante-backup
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: backup
          image: andante
          args: [backup, run, "s3://music/andante", --every, 1h, --keep, "24", --staging, /staging/andante]
          env:
            - { name: ANDANTE_ADDR, value: "andante.andante.svc:7400" }
            - { name: ANDANTE_CA, value: /run/andante/ca.pem }
            - { name: ANDANTE_TOKEN_FILE, value: /run/andante/operator-token }
          # This secret may hold further variables, such as AWS_REGION, AWS_ENDPOINT_URL_S3 or access keys.
          envFrom:
            - secretRef: { name: andante-backup, optional: true }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: staging, mountPath: /staging }
            - { name: secrets, mountPath: /run/andante, readOnly: true }
      volumes:
        # This needs room for one backup.
        - name: staging
          emptyDir: { sizeLimit: 10Gi }
        - name: secrets
          secret:
            secretName: andante
            defaultMode: 0440
            items:
              - { key: ca.pem, path: ca.pem }
              - { key: operator-token, path: operator-token }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: andante-backup
  namespace: andante
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: andante }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: andante-backup }
      ports:
        - { port: 7400 }
