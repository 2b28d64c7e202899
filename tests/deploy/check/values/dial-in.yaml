# Runners outside the Kubernetes cluster.
tls: {secretName: abide-tls, mode: accept}
dialIn:
  enabled: true
  advertisedAddress: tunnel.example.org:30443
  service:
    type: NodePort
    port: 443
    nodePort: 30443
    annotations: {example.org/internal: "true"}
