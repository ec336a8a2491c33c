# Serve-only nodes under an autoscaler, beside the cluster of andante.yaml. See src/docs/operate/nodes.md.
# Their pods have a name of their own. That keeps them out of the voters' disruption budget and Prometheus job.
#
# Give clients both names, andante-clients.andante.svc:7400 and andante-serve.andante.svc:7400.
apiVersion: v1
kind: Service
metadata:
  name: andante-serve
  namespace: andante
  labels: { app.kubernetes.io/name: andante-serve }
spec:
  clusterIP: None
  selector: { app.kubernetes.io/name: andante-serve }
  ports:
    - { name: grpc, port: 7400, targetPort: grpc, appProtocol: tls }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: andante-serve
  namespace: andante
  labels: { app.kubernetes.io/name: andante-serve }
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: andante-serve }
  template:
    metadata:
      labels: { app.kubernetes.io/name: andante-serve }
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
            - { name: ANDANTE_SERVE_ONLY, value: "true" }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            # With IPv6, write "[$(POD_IP)]:7402".
            - { name: ANDANTE_ADVERTISE, value: "$(POD_IP):7402" }
            - name: ANDANTE_TLS_NAMES
              value: "andante-serve,andante-serve.andante,andante-serve.andante.svc,andante-serve.andante.svc.cluster.local"
          # The operator's token in this configuration lets a new node get its own join token.
          envFrom:
            - configMapRef: { name: andante }
          ports:
            - { name: grpc, containerPort: 7400 }
            - { name: http, containerPort: 7401 }
            - { name: peer, containerPort: 7402 }
          startupProbe:
            httpGet: { path: /startedz, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /servingz, port: http }
            periodSeconds: 5
            timeoutSeconds: 2
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          # Like every node, it holds all campaigns.
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 8Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /run/andante, readOnly: true }
      volumes:
        - name: data
          emptyDir: { sizeLimit: 2Gi }
        - name: secrets
          secret: { secretName: andante, defaultMode: 0440 }
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: andante-serve
  namespace: andante
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: andante-serve }
  minReplicas: 1
  # A cluster has at most 64 nodes, and a rolling update adds a quarter.
  maxReplicas: 40
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 50 }
---
# Policies add up. This one lets both kinds of nodes reach each other, and gives the serve-only ones the rules of the others.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: andante-serve
  namespace: andante
spec:
  podSelector:
    matchExpressions:
      - { key: app.kubernetes.io/name, operator: In, values: [andante, andante-serve] }
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - { key: app.kubernetes.io/name, operator: In, values: [andante, andante-serve] }
      ports: [{ port: 7402 }, { port: 7400 }]
    - from:
        - namespaceSelector:
            matchLabels: { andante-client: "true" }
      ports: [{ port: 7400 }]
    - from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: monitoring }
      ports: [{ port: 7401 }]
  egress:
    - to:
        - podSelector:
            matchExpressions:
              - { key: app.kubernetes.io/name, operator: In, values: [andante, andante-serve] }
      ports: [{ port: 7402 }, { port: 7400 }]
    - ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
        - { port: 5353, protocol: UDP }
        - { port: 5353, protocol: TCP }
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: monitoring }
      ports: [{ port: 4317 }]
