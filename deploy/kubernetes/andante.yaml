# A cluster of three nodes, one in each zone. It needs Kubernetes 1.30 or newer for preStop.sleep. Form the cluster with
# form.yaml first, as described in src/docs/operate/kubernetes.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: andante
  namespace: andante
data:
  ANDANTE_GRPC: "0.0.0.0:7400"
  # Clients verify the service name that they connect to, so the certificates need all of them. Each node adds its own
  # name.
  ANDANTE_TLS_NAMES: "andante,andante.andante,andante.andante.svc,andante.andante.svc.cluster.local,
    andante-clients,andante-clients.andante,andante-clients.andante.svc,andante-clients.andante.svc.cluster.local,
    andante-peers,andante-peers.andante,andante-peers.andante.svc,andante-peers.andante.svc.cluster.local"
  ANDANTE_HTTP: "0.0.0.0:7401"
  # The network policy below limits who can reach this port.
  ANDANTE_INSECURE_HTTP: "true"
  ANDANTE_PEER: "0.0.0.0:7402"
  # Keep this set, so that a node that has lost its volume joins the cluster instead of forming a second one. List
  # every pod, because after a recovery any one of them may be the only member.
  ANDANTE_JOIN: "andante-0.andante-peers.andante.svc:7402,andante-1.andante-peers.andante.svc:7402,
    andante-2.andante-peers.andante.svc:7402"
  ANDANTE_JOIN_TOKEN_FILE: "/run/andante/join-token"
  ANDANTE_LOG_FORMAT: "json"
  # These two let `kubectl exec andante-0 -- /andante ...` work. Anybody who may run that command can read the node's
  # data anyway.
  ANDANTE_CA: "/run/andante/ca.pem"
  ANDANTE_TOKEN_FILE: "/run/andante/operator-token"
---
# The service for gRPC clients that balance their calls over all nodes, at dns:///andante-clients.andante.svc:7400.
apiVersion: v1
kind: Service
metadata:
  name: andante-clients
  namespace: andante
  labels: { app.kubernetes.io/name: andante }
spec:
  clusterIP: None
  selector: { app.kubernetes.io/name: andante }
  ports:
    # This tells service meshes that Andante encrypts the traffic itself. The value `grpc` would mean plain text.
    - { name: grpc, port: 7400, targetPort: grpc, appProtocol: tls }
---
# A single address for other clients, such as an ingress. Kubernetes balances connections here, not single calls.
apiVersion: v1
kind: Service
metadata:
  name: andante
  namespace: andante
  labels: { app.kubernetes.io/name: andante }
spec:
  selector: { app.kubernetes.io/name: andante }
  ports:
    - { name: grpc, port: 7400, targetPort: grpc, appProtocol: tls }
---
# Gives each node a stable name, such as andante-0.andante-peers.andante.svc. Clients and Prometheus can use these too.
apiVersion: v1
kind: Service
metadata:
  name: andante-peers
  namespace: andante
  labels: { app.kubernetes.io/name: andante }
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: andante }
  ports:
    - { name: peer, port: 7402, targetPort: peer, appProtocol: tls }
    - { name: grpc, port: 7400, targetPort: grpc, appProtocol: tls }
    - { name: http, port: 7401, targetPort: http, appProtocol: http }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: andante
  namespace: andante
  labels: { app.kubernetes.io/name: andante }
spec:
  serviceName: andante-peers
  replicas: 3
  # Pods must start in parallel, because after a full outage no node is ready until a majority is running.
  podManagementPolicy: Parallel
  # The whole cluster must be healthy before the next node restarts, and a probe of one pod cannot check that. Roll out
  # a new version by hand, as described in src/docs/operate/kubernetes.md.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app.kubernetes.io/name: andante }
  template:
    metadata:
      labels: { app.kubernetes.io/name: andante }
    spec:
      automountServiceAccountToken: false
      # Service links would add variables named ANDANTE_..., which the node would read as configuration.
      enableServiceLinks: false
      # This covers preStop (5 s), handing over shards (5 s), running requests (10 s) and returning money (10 s).
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        # Machines without this label get no pod. Remove this constraint if your cluster has no zones.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app.kubernetes.io/name: andante }
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app.kubernetes.io/name: andante }
      containers:
        - name: andante
          image: andante
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: ANDANTE_ADVERTISE
              value: "$(POD_NAME).andante-peers.andante.svc:7402"
            # Andante uses the zone to keep the replicas of a shard apart. Kubernetes copies this label from the machine
            # to the pod from version 1.35 on. On older versions the node has no zone.
            - name: ANDANTE_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
          envFrom:
            - configMapRef: { name: andante }
          ports:
            - { name: grpc, containerPort: 7400 }
            - { name: http, containerPort: 7401 }
            - { name: peer, containerPort: 7402 }
          # /startedz succeeds from the moment when the node accepts clients. The probes do not use /readyz, which needs
          # a leader for every shard. After the loss of a majority, it would remove all nodes from the services at once,
          # even those that can still serve.
          startupProbe:
            # Joining takes up to a minute, and reading a long log after a crash can take longer.
            httpGet: { path: /startedz, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # This also fails while the node is cut off from a working majority.
            httpGet: { path: /servingz, port: http }
            periodSeconds: 5
            timeoutSeconds: 2
          lifecycle:
            preStop:
              # The node keeps serving until the service stops sending it clients. It then gets SIGTERM and stops
              # gracefully.
              sleep: { seconds: 5 }
          # The limit covers half a million campaigns with a year of history. Raise the request to what your nodes need,
          # as described in src/docs/reference/sizing.md.
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 8Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: temporary, mountPath: /tmp }
            - { name: secrets, mountPath: /run/andante, readOnly: true }
      volumes:
        # Commands such as `campaign export` need temporary files.
        - name: temporary
          emptyDir: { sizeLimit: 2Gi }
        # The secret must contain a join token, but it may have expired. Only a node with an empty volume needs a valid
        # one. See src/docs/operate/kubernetes.md.
        - name: secrets
          secret: { secretName: andante, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
# When machines are drained, only one pod is evicted at a time. The next one follows as soon as the previous one has
# started, although it may still be catching up. See src/docs/operate/kubernetes.md.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: andante
  namespace: andante
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: andante }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: andante
  namespace: andante
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: andante }
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: andante }
      ports:
        - { port: 7402 }
        # A node that has lost its volume asks the others for a new join token on this port.
        - { port: 7400 }
    # Clients in namespaces with this label. They also need an access token.
    - from:
        - namespaceSelector:
            matchLabels: { andante-client: "true" }
      ports:
        - { port: 7400 }
    # Prometheus. The kubelet's probes need no rule.
    - from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: monitoring }
      ports:
        - { port: 7401 }
  egress:
    - to:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: andante }
      ports:
        - { port: 7402 }
        - { port: 7400 }
    # DNS. The rule allows any destination, because the resolver may be a pod (port 5353 on OpenShift), a cache on the
    # machine, or a service outside the cluster.
    - ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
        - { port: 5353, protocol: UDP }
        - { port: 5353, protocol: TCP }
    # The trace collector, if `otlp_endpoint` is set.
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: monitoring }
      ports:
        - { port: 4317 }
