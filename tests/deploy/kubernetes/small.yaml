# Values with which seven nodes fit on one small machine. The chart of the last release accepts them too.
cluster:
  partitions: 6
resources:
  requests: {cpu: 10m, memory: 64Mi}
  limits: {memory: 4Gi}
storage:
  size: 1Gi
minReadySeconds: 2
