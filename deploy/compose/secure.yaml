# The cluster of cluster.yaml with TLS on all ports, and tokens for clients.
#
#   docker compose --file deploy/compose/secure.yaml up --detach --wait
#   docker compose --file deploy/compose/secure.yaml exec node1 abidectl access token create admin --grant admin
#
# Clients need the certificate of the authority:
#
#   docker compose --file deploy/compose/secure.yaml cp node1:/certificates/ca.pem .

name: abide-secure

x-node: &node
  depends_on:
    certificates:
      condition: service_completed_successfully

x-environment: &environment
  ABIDE_TLS__MODE: required
  ABIDE_TLS__AUTHORITY_FILE: /certificates/ca.pem
  ABIDE_ACCESS__MODE: required
  # Unlike in cluster.yaml, the host needs a token too.
  ABIDE_TRUSTED_NETWORKS: "[]"
  # For `abidectl` in the container.
  ABIDECTL_CERTIFICATES: /certificates

services:
  # Creates the authority once, and renews the certificates of the nodes at each start.
  certificates:
    image: abide:${ABIDE_VERSION:-0.9.0-dev}
    # node1 builds it.
    pull_policy: never
    entrypoint: [/usr/local/bin/abidectl]
    command: [access, ca, init, --if-needed, --cluster-name, abide, --nodes, "node1,node2,node3", --dir, /abide-data, --nodes-dir, /certificates]
    # The image contains these folders, so that its user can write to the volumes. Only the first has the key of the authority.
    volumes:
      - certificates:/abide-data
      - node-certificates:/certificates
    read_only: true
    cap_drop: [ALL]
    security_opt:
      - no-new-privileges:true
    network_mode: none
    healthcheck:
      disable: true
    restart: "no"
    deploy:
      resources:
        limits:
          cpus: 1
          memory: 64m

  node1:
    <<: *node
    extends:
      file: cluster.yaml
      service: node1
    environment:
      <<: *environment
      ABIDE_TLS__CERTIFICATE_FILE: /certificates/node1.pem
      ABIDE_TLS__KEY_FILE: /certificates/node1.key
    volumes:
      - node-certificates:/certificates:ro

  node2:
    <<: *node
    extends:
      file: cluster.yaml
      service: node2
    environment:
      <<: *environment
      ABIDE_TLS__CERTIFICATE_FILE: /certificates/node2.pem
      ABIDE_TLS__KEY_FILE: /certificates/node2.key
    volumes:
      - node-certificates:/certificates:ro

  node3:
    <<: *node
    extends:
      file: cluster.yaml
      service: node3
    environment:
      <<: *environment
      ABIDE_TLS__CERTIFICATE_FILE: /certificates/node3.pem
      ABIDE_TLS__KEY_FILE: /certificates/node3.key
    volumes:
      - node-certificates:/certificates:ro

  nginx:
    extends:
      file: cluster.yaml
      service: nginx
    volumes:
      - ../nginx/secure.conf:/etc/nginx/nginx.conf:ro
    healthcheck:
      test: [CMD, wget, -q, --no-check-certificate, -O, /dev/null, "https://127.0.0.1:8080/restate/health"]

volumes:
  certificates:
  node-certificates:
  data1:
  data2:
  data3:
