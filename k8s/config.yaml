# Configuration of all nodes. To apply a change, restart the nodes:
# kubectl rollout restart statefulset/abide
apiVersion: v1
kind: ConfigMap
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
data:
  abide.toml: |
    cluster-name = "abide"
    base-dir = "/abide-data"

    # The Job in provision.yaml creates the cluster.
    auto-provision = false
    # Settings of the new cluster. With replication 0, each node has a replica, up to three, and a write needs a majority.
    default-replication = 0
    default-num-partitions = 24

    # Must be shorter than terminationGracePeriodSeconds, so that a node can transfer leadership.
    shutdown-timeout = "60s"

    log-filter = "warn,abide=info"
    log-format = "json"

    # Addresses of the headless service, which include nodes that are not ready. A new cluster needs an answer from each
    # pod's own name. The name of the service admits the Job, and pods that are added while the others run.
    [metadata-client]
    addresses = ["abide-0.abide-cluster:5122", "abide-1.abide-cluster:5122", "abide-2.abide-cluster:5122", "abide-cluster:5122"]
