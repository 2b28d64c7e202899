# Scales the runners of deployment.yaml from their backlog in Abide, also from and to zero. docs/guide/runners.md explains it.
#
# Replace `orders` with your Kubernetes deployment, and `Orders` with its services, such as `Orders|Cart`. If Prometheus
# scrapes several clusters of Abide, add the label `cluster_name` to each metric.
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
        # The invocations for each pod. It equals `--slots`; a higher value accepts a queue.
        threshold: "4"
        # An empty result is an error instead of 0. Without a `fallback`, KEDA then keeps the number of pods.
        ignoreNullValues: "false"
        # Quick invocations can begin and end between two scrapes, so the second part keeps one pod while any complete.
        # Without a backlog, the result is empty unless Prometheus sees the leaders of all partitions.
        query: sum(abide_service_backlog{service=~"Orders"}) > 0 or ((clamp_max(ceil(sum(rate(abide_handler_completions_total{service=~"Orders"}[2m]))), 1) or vector(0)) and sum(restate_num_active_partition_leaders) >= max(restate_num_partitions))
