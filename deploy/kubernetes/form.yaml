# Forms the cluster on the volume that andante-0 will use later. Apply it only once, as described in
# src/docs/operate/kubernetes.md. The node listens only on loopback, so `kubectl exec` can fetch the first secrets without a
# token.
apiVersion: v1
kind: Namespace
metadata:
  name: andante
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  # The StatefulSet uses this name for the claim of its first pod, so that pod takes over this volume.
  name: data-andante-0
  namespace: andante
  labels: { app.kubernetes.io/name: andante }
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 20Gi }
---
apiVersion: v1
kind: Pod
metadata:
  name: andante-form
  namespace: andante
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 60
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: andante
      image: andante
      env:
        # The number of shards cannot be changed after this first start. See src/docs/reference/sizing.md.
        - name: ANDANTE_SHARDS
          value: "16"
      readinessProbe:
        exec: { command: [/andante, server, info] }
      resources:
        requests: { cpu: "1", memory: 1Gi }
        limits: { memory: 4Gi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-andante-0 }
