# A single node. Its data is in a volume and survives restarts and upgrades.
#
#   docker compose --file deploy/compose/compose.yaml up --detach --wait

name: abide

services:
  node1:
    image: abide:${ABIDE_VERSION:-0.9.0-dev}
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
    # Name of the node. It cannot change later.
    hostname: node1
    environment:
      ABIDE_CLUSTER_NAME: abide
      ABIDE_DEFAULT_NUM_PARTITIONS: ${ABIDE_PARTITIONS:-24}
      # Without a value, these come from .env if it sets them.
      ABIDE_LOG_FILTER:
      RESTATE_LOG_FILTER:
      TZ: ${TZ:-UTC}
    ports:
      - "${INGRESS_PORT_OVERRIDE:-8080}:8080"
      # The host needs no token for these two ports, so publish them only on 127.0.0.1.
      - "127.0.0.1:${ADMIN_PORT_OVERRIDE:-9070}:9070"
      - "127.0.0.1:${NODE_PORT_OVERRIDE:-5122}:5122"
    volumes:
      - data:/abide-data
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

volumes:
  data:
