# Values with which seven nodes fit on one small machine. The charts of all releases accept them.
cluster:
  partitions: 6
resources:
  requests: {cpu: 10m, memory: 64Mi}
  limits: {memory: 4Gi}
storage:
  size: 1Gi
minReadySeconds: 2
