# Three nodes on one machine, to try a cluster:
#   docker compose -f deploy/compose.yaml up --build --detach
#   export ANDANTE_ADDR=127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420
# Do not use this in production, because it turns off TLS and access tokens. Only this machine can reach the published
# ports, but every container in the same network has full access.
x-node: &node
  # The image has no name, so Compose never pulls one from a registry. The nodes share one build through the cache.
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  restart: unless-stopped
  # This gives the node enough time to hand over its shards and finish running requests.
  stop_grace_period: 60s
  read_only: true
  # Commands such as `campaign export` need temporary files.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # The check asks only this node, so it passes even if the cluster has lost its majority.
  healthcheck:
    test: [CMD, /andante, server, info]
    interval: 10s
    timeout: 5s
    start_period: 90s

x-environment: &environment
  ANDANTE_GRPC: "0.0.0.0:7400"
  ANDANTE_HTTP: "0.0.0.0:7401"
  ANDANTE_PEER: "0.0.0.0:7402"
  ANDANTE_INSECURE: "true"

services:
  # With an empty volume, this node forms the cluster unless another node already belongs to one. It looks into their
  # volumes for that, because they may not be running.
  node-1:
    <<: *node
    environment:
      <<: *environment
      ANDANTE_ADVERTISE: "node-1:7402"
      ANDANTE_JOIN: "node-2:7402,node-3:7402"
      ANDANTE_FORM_IF_ALONE: "true"
      ANDANTE_OTHER_DATA_DIRS: "/others/2,/others/3"
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    volumes: ["node-1:/data", "node-2:/others/2:ro", "node-3:/others/3:ro"]

  node-2:
    <<: *node
    environment:
      <<: *environment
      ANDANTE_ADVERTISE: "node-2:7402"
      ANDANTE_JOIN: "node-1:7402,node-3:7402"
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7411:7401"]
    volumes: ["node-2:/data"]

  node-3:
    <<: *node
    environment:
      <<: *environment
      ANDANTE_ADVERTISE: "node-3:7402"
      ANDANTE_JOIN: "node-1:7402,node-2:7402"
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7421:7401"]
    volumes: ["node-3:/data"]

volumes:
  node-1:
  node-2:
  node-3:
