# The manifests of k8s/, with the image of the test and requests that fit on one small machine.
resources: [../k8s]
images:
  - {name: abide, newTag: current}
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/resources/requests, value: {cpu: 10m, memory: 64Mi}}
