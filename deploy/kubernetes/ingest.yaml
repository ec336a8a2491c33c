# Bills a play log from a bucket. Set the source and the mapping, store a token and let the service account read the
# bucket, as described in src/docs/integrate/play-logs.md. Then add this file to the resources in kustomization.yaml.
# The token belongs in the key `ingest-token` of the secret `andante-ingest-token`.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: andante-ingest
  namespace: andante
  # For a workload identity, add the annotation eks.amazonaws.com/role-arn or iam.gke.io/gcp-service-account.
automountServiceAccountToken: false
---
# The volume has the progress and the rejects. If it is lost, the whole source is read again, which bills nothing twice.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: andante-ingest
  namespace: andante
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 10Gi }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: andante-ingest
  namespace: andante
  labels: { app.kubernetes.io/name: andante-ingest }
spec:
  # Only one reader can use the state at a time.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: andante-ingest }
  template:
    metadata:
      labels: { app.kubernetes.io/name: andante-ingest }
    spec:
      serviceAccountName: andante-ingest
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: ingest
          image: andante
          args:
            - ingest
            - s3://music/plays
            - --state=/state/ingest
            - --metrics=0.0.0.0:7403
            # Add the options that map your log's fields here.
            - --token-field=token
          ports:
            - { name: http, containerPort: 7403 }
          env:
            - { name: ANDANTE_ADDR, value: "andante.andante.svc:7400" }
            - { name: ANDANTE_CA, value: /run/andante/ca.pem }
            - { name: ANDANTE_TOKEN_FILE, value: /run/andante/ingest-token }
          # This secret may hold further variables, such as AWS_REGION, AWS_ENDPOINT_URL_S3 or access keys.
          envFrom:
            - secretRef: { name: andante-ingest, optional: true }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secrets, mountPath: /run/andante, readOnly: true }
            - { name: state, mountPath: /state }
      volumes:
        - name: state
          persistentVolumeClaim: { claimName: andante-ingest }
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret: { name: andante, items: [{ key: ca.pem, path: ca.pem }] }
              - secret: { name: andante-ingest-token }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: andante-ingest
  namespace: andante
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: andante }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: andante-ingest }
      ports:
        - { port: 7400 }
