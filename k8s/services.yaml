# For clients and operators. Selects ready pods. The Job gets no traffic, because it has no ports with these names.
apiVersion: v1
kind: Service
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
spec:
  selector:
    app.kubernetes.io/name: abide
  ports:
    - name: ingress
      port: 8080
      targetPort: ingress
      appProtocol: http
    - name: admin
      port: 9070
      targetPort: admin
      appProtocol: http
    - name: node
      port: 5122
      targetPort: node
---
# For traffic between nodes. Nodes must find each other before they are ready. Without TLS, the node port admits only the pods
# of this service, so it also selects the Job.
apiVersion: v1
kind: Service
metadata:
  name: abide-cluster
  labels:
    app.kubernetes.io/name: abide
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: abide
  ports:
    - name: node
      port: 5122
      # A number, because the Endpoints of a service omit a pod that lacks the named port.
      targetPort: 5122
