# Turns one surviving volume into a cluster of its own, after most volumes are permanently lost. Follow
# src/docs/operate/kubernetes.md, and never add this file to kustomization.yaml.
apiVersion: v1
kind: Pod
metadata:
  name: andante-recover
  namespace: andante
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: recover
      image: andante
      args:
        - cluster
        - recover
        - --data-dir=/data
        # Without the next line, the command only prints its summary and exits with 4.
        # - --yes
      resources:
        requests: { cpu: "1", memory: 1Gi }
        limits: { memory: 8Gi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
  volumes:
    # Name the volume that has survived.
    - name: data
      persistentVolumeClaim: { claimName: data-andante-0 }
