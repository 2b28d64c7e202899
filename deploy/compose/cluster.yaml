# Three nodes on one machine, with nginx as load balancer. The cluster survives the loss of one container,
# but not of the machine.
#
#   docker compose --file deploy/compose/cluster.yaml up --detach --wait

name: abide-cluster

x-node: &node
  image: abide:${ABIDE_VERSION:-0.9.0-dev}
  read_only: true
  tmpfs:
    - /tmp
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
  # The URL of services on the host is http://host.docker.internal:9080.
  extra_hosts:
    - host.docker.internal:host-gateway
  healthcheck:
    test: [CMD, /usr/local/bin/abidectl, health]
    interval: 5s
    timeout: 4s
    start_period: 60s
    retries: 3
  # Must be longer than `shutdown-timeout`.
  stop_grace_period: 75s
  restart: unless-stopped
  deploy:
    resources:
      limits:
        cpus: ${ABIDE_CPUS:-2}
        memory: ${ABIDE_MEMORY:-4g}

x-environment: &environment
  ABIDE_CLUSTER_NAME: abide
  # A write is committed when two of three replicas have stored it.
  ABIDE_DEFAULT_REPLICATION: 2
  ABIDE_DEFAULT_NUM_PARTITIONS: ${ABIDE_PARTITIONS:-24}
  # node1 creates the cluster when all three nodes have answered that they have none. The others join it.
  ABIDE_AUTO_PROVISION: "false"
  ABIDE_METADATA_CLIENT__ADDRESSES: '["node1:5122", "node2:5122", "node3:5122"]'
  # Without a value, these come from .env if it sets them.
  ABIDE_LOG_FILTER:
  RESTATE_LOG_FILTER:
  TZ: ${TZ:-UTC}

services:
  node1:
    <<: *node
    # The other nodes use this image. Several builds of one tag can fail.
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
    # Name and address of the node. The name cannot change later.
    hostname: node1
    environment:
      <<: *environment
      ABIDE_ADVERTISED_ADDRESS: node1:5122
      ABIDE_AUTO_PROVISION: "true"
      # The host needs no token for the two ports below, so publish them only on 127.0.0.1.
      ABIDE_TRUSTED_NETWORKS: '["container-host"]'
    ports:
      - "127.0.0.1:${ADMIN_PORT_OVERRIDE:-9070}:9070"
      - "127.0.0.1:${NODE_PORT_OVERRIDE:-5122}:5122"
    volumes:
      - data1:/abide-data

  node2:
    <<: *node
    pull_policy: never
    hostname: node2
    environment:
      <<: *environment
      ABIDE_ADVERTISED_ADDRESS: node2:5122
    volumes:
      - data2:/abide-data

  node3:
    <<: *node
    pull_policy: never
    hostname: node3
    environment:
      <<: *environment
      ABIDE_ADVERTISED_ADDRESS: node3:5122
    volumes:
      - data3:/abide-data

  nginx:
    image: nginx:1.29-alpine
    ports:
      - "${INGRESS_PORT_OVERRIDE:-8080}:8080"
    volumes:
      - ../nginx/nginx.conf:/etc/nginx/nginx.conf:ro
      - ../nginx/ingress.conf:/etc/nginx/ingress.conf:ro
      - ../nginx/nodes.conf:/etc/nginx/nodes.conf:ro
    environment:
      TZ: ${TZ:-UTC}
    read_only: true
    tmpfs:
      - /tmp
    cap_drop: [ALL]
    user: "101:101"
    security_opt:
      - no-new-privileges:true
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8080/restate/health"]
      interval: 5s
      timeout: 4s
      start_period: 60s
      retries: 3
    # Does not wait for healthy nodes, because a node refuses connections until it serves, and nginx then tries the next one.
    depends_on: [node1, node2, node3]
    restart: unless-stopped
    deploy:
      resources:
        limits:
          cpus: 1
          memory: 256m

volumes:
  data1:
  data2:
  data3:
