# Number of nodes. A cluster of three survives the loss of one node. You can raise and lower it at any
# time; see docs/operate/kubernetes.md.
replicaCount: 3

image:
  # No image is published. Build deploy/docker/Dockerfile and push it to your own registry.
  repository: abide
  # [default: appVersion of the chart]
  tag: ""
  # Digest (sha256:...). Overrides the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

# Settings of the new cluster. The number of partitions cannot change later. `replication` is the number
# of disks that must store a write before it is committed. With 0, each partition has a replica on each pod,
# at most three, and a majority of them must store a write.
cluster:
  name: abide
  partitions: 24
  replication: 0

# Creates the cluster with a Job, unless it exists. Disable it to restore a backup instead.
provision:
  enabled: true

# Names and addresses of the nodes. The names cannot change later. Kubernetes replaces $(POD_NAME),
# $(POD_NAMESPACE) and $(SERVICE_NAME).
nodeName: $(POD_NAME)
advertisedAddress: $(POD_NAME).$(SERVICE_NAME).$(POD_NAMESPACE).svc:5122

# Additional configuration in TOML. docs/reference/configuration.md describes the options. For options in sections
# that templates/config.yaml already contains, use the values below or `env`.
config: ""

# Additional environment variables, such as ABIDE_WORKER__TRIM_DELAY_INTERVAL. They override the file. Set
# ABIDE_TRUSTED_NETWORKS here rather than in `config`, because pods of 0.8.0 reject a file with an unknown key.
env: []
envFrom: []

logging:
  env_filter: warn,abide=info
  format: json

# Memory budgets, such as `1 GiB`. Empty ones follow the cores and the memory limit of the container.
memory:
  rocksdb: ""
  invoker: ""
  queryEngine: ""
resources:
  requests:
    cpu: "1"
    memory: 4Gi
  limits:
    memory: 4Gi

storage:
  # Kubernetes cannot change it in a StatefulSet. Follow "Grow the disks" in docs/operate/kubernetes.md.
  size: 64Gi
  # [default: the default class of the cluster]
  storageClassName: ""
  # Existing claim to use. Requires replicaCount 1.
  existingClaim: ""

# With the type LoadBalancer or NodePort, a second service publishes the ingress outside the Kubernetes
# cluster, but neither the admin API nor the node port.
service:
  type: ClusterIP
  annotations: {}

# Access to the ingress from outside the Kubernetes cluster.
ingress:
  enabled: false
  className: ""
  annotations: {}
  host: ""
  # Secret with the certificate. [default: no TLS]
  tlsSecretName: ""

# A port for runners, which are processes of services that connect to the cluster; see docs/guide/runners.md. Requires `tls`.
dialIn:
  enabled: false
  # The host:port at which runners reach the service below. Connect keys contain it. The types LoadBalancer and NodePort
  # require it. [default: the name and port of the service]
  advertisedAddress: ""
  # A load balancer must pass TCP on, and must not end TLS.
  service:
    type: ClusterIP
    port: 9060
    # For the type NodePort. [default: Kubernetes chooses one]
    nodePort: 0
    annotations: {}

# With a single node, the budget prevents its machine from being drained.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Allows access to the ingress and the port for runners from anywhere, and to the admin API and the node port
# from pods in the same namespace and from `monitoringFrom`.
networkPolicy:
  enabled: true
  # List of NetworkPolicyPeer.
  monitoringFrom:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring

# Signs requests to services, so that services can verify the sender. To create the key for the Secret:
# openssl genpkey -algorithm ed25519 -out private.pem
identityPrivateKey:
  enabled: false
  secretName: ""
  keyName: private.pem

# TLS on all ports, with a certificate from cert-manager or of your own. Clients then use https. To enable it in a running cluster, set
# the mode to `accept` first, and to `required` when all pods have restarted.
tls:
  mode: required
  # Secret with ca.crt, tls.crt and tls.key, if you do not use cert-manager.
  secretName: ""
  certManager:
    # Name of the issuer, such as one of the type CA. [default: no TLS]
    issuer: ""
    # Issuer or ClusterIssuer
    kind: Issuer

# With `off` and `watch`, other pods need a token for more than calls, health and metrics. With `required`, calls and
# `kubectl port-forward` need one too. docs/operate/security.md explains how to create tokens.
access:
  mode: "off"

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  path: /metrics
  interval: 15s
  labels: {}

serviceAccount:
  create: true
  name: ""
  annotations: {}

# Lets the pods read their StatefulSet. Scaling down is safe only with this permission.
rbac:
  create: true

podAnnotations: {}
podLabels: {}
# Must be longer than the option `shutdown-timeout` [default: 60 s].
terminationGracePeriodSeconds: 75
# Added to it: how long a pod keeps running while it moves its data away, or while another pod is down.
drainTimeoutSeconds: 900
minReadySeconds: 10
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# Spreads the pods. Each pod reports its zone, so that the replicas of a partition are in different zones, too. Before
# Kubernetes 1.35 that needs a permission; see "Zones" in docs/operate/kubernetes.md.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: DoNotSchedule

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 3000
  fsGroup: 2000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

extraInitContainers: []
extraContainers: []
extraVolumes: []
extraVolumeMounts: []
