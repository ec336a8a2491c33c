# Restores the newest state from a bucket into a new cluster. Follow src/docs/operate/kubernetes.md, and
# never add this file to kustomization.yaml.
apiVersion: v1
kind: Pod
metadata:
  name: andante-restore
  namespace: andante
  labels: { app.kubernetes.io/name: andante-restore }
spec:
  restartPolicy: Never
  # For a workload identity, create the service account of backup.yaml and name it here.
  serviceAccountName: default
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      image: andante
      # The cluster stays paused until you run `andante cluster resume`.
      args: [backup, restore, "s3://music/andante"]
      envFrom:
        - secretRef: { name: andante-backup, optional: true }
      env:
        - { name: TMPDIR, value: /staging }
        - { name: ANDANTE_ADDR, value: "andante.andante.svc:7400" }
        - { name: ANDANTE_CA, value: /run/andante/ca.pem }
        - { name: ANDANTE_TOKEN_FILE, value: /run/andante/operator-token }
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
    # This needs room for the backup twice, and for its archive.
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
  name: andante-restore
  namespace: andante
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: andante }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: andante-restore }
      ports:
        - { port: 7400 }
