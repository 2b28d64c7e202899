# A cluster of three nodes.
#
#   kubectl create namespace abide
#   kubectl apply --namespace abide --kustomize k8s
#
# To change the number of nodes, the resources or the image, use this folder as the base of your own
# kustomization, or use the chart in helm/abide.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - config.yaml
  - services.yaml
  - statefulset.yaml
  - policies.yaml
  - provision.yaml
# No image is published. Build deploy/docker/Dockerfile, push it to your own registry, and name it here.
images:
  - name: abide
    newName: abide
    newTag: 0.9.0-dev
