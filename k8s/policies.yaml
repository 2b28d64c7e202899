apiVersion: v1
kind: ServiceAccount
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
automountServiceAccountToken: false
---
# A pod that has to stop asks whether its StatefulSet has shrunk.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [abide]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: abide
subjects:
  - kind: ServiceAccount
    name: abide
---
# The cluster needs two of three nodes.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
spec:
  maxUnavailable: 1
  # An unhealthy node must not prevent its machine from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: abide
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: NotIn, values: [provision]}
---
# Allows access to the ingress from anywhere, to the admin API from this namespace, and to the node port also from
# monitoring. Egress is not restricted, because services can run anywhere.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: abide
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: ingress
    - from:
        - podSelector: {}
      ports:
        - port: admin
        - port: node
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: node
