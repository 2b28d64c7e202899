# Scales the deployment of a service from its backlog in Abide, also from and to zero. docs/scheduling.md explains it.
#
# Replace `orders` with your Kubernetes deployment, and `Orders` with its services, such as `Orders|Cart`.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: orders
spec:
  scaleTargetRef:
    name: orders
  minReplicaCount: 0
  maxReplicaCount: 20
  # The first call after a pause waits for a scrape, for up to this many seconds, and for its pod.
  pollingInterval: 5
  cooldownPeriod: 300
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus.monitoring.svc:9090
        # The invocations that one pod should have.
        threshold: "100"
        # Quick invocations can begin and end between two scrapes, so the second part keeps one pod while any complete.
        query: sum(abide_service_backlog{service=~"Orders"}) or clamp_max(ceil(sum(rate(abide_handler_completions_total{service=~"Orders"}[2m]))), 1) or vector(0)
