# Creates the cluster through pod 0. Does nothing if the cluster exists.
# Pod 0 refuses it until the name of the headless service resolves to it. Its container restarts with the same address.
apiVersion: batch/v1
kind: Job
metadata:
  name: abide-provision
  labels:
    app.kubernetes.io/name: abide-provision
spec:
  # Time for pod 0 to be scheduled and to start.
  backoffLimit: 30
  activeDeadlineSeconds: 1800
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        # The headless service selects the first label. The second one tells this pod from the nodes.
        app.kubernetes.io/name: abide
        app.kubernetes.io/component: provision
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: provision
          image: abide
          imagePullPolicy: IfNotPresent
          command: [/usr/local/bin/abidectl]
          args: [--address, "http://abide-0.abide-cluster:5122", provision, --if-needed, --replication, "0", --num-partitions, "24", --yes]
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
