# Runners of a service, which scaled-object.yaml scales. They need no Service. docs/guide/runners.md explains it.
#
# The image needs the program `abide`, from a release archive, which runs on glibc 2.35 or later, as in `node:26`. The one in an image
# that you have built with deploy/docker/Dockerfile needs Debian 13, as in `node:26-trixie`. Create the Secret first:
#
#   abidectl access token create orders --grant 'runner on orders-*' --connect-key >connect-key
#   kubectl create secret generic orders-runner --from-file connect-key --from-file ca.pem
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: orders
  template:
    metadata:
      labels:
        app.kubernetes.io/name: orders
    spec:
      # Kubernetes also removes busy pods. After SIGTERM, a runner takes no further attempts and exits when its running steps
      # have ended. Allow more than the longest step, or that step runs again on another pod.
      terminationGracePeriodSeconds: 3600
      containers:
        - name: orders
          image: registry.example/orders:v1
          command: [abide, run, --connect, orders-v1, --slots, "4", --port, "9080", --, node, orders.js]
          env:
            - name: RESTATE_CONNECT_KEY
              valueFrom:
                secretKeyRef:
                  name: orders-runner
                  key: connect-key
            - name: ABIDE_CACERT
              value: /etc/abide/ca.pem
          volumeMounts:
            - name: authority
              mountPath: /etc/abide
              readOnly: true
      volumes:
        - name: authority
          secret:
            secretName: orders-runner
            items:
              - key: ca.pem
                path: ca.pem
