apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: abide
  labels:
    app.kubernetes.io/name: abide
spec:
  replicas: 3
  serviceName: abide-cluster
  # After an outage, a majority of the nodes must run before any of them is ready.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # Gives a restarted node time to take over partitions before the next one stops.
  minReadySeconds: 10
  # Keep the data when the set is deleted or scaled down.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: abide
  template:
    metadata:
      labels:
        app.kubernetes.io/name: abide
    spec:
      serviceAccountName: abide
      automountServiceAccountToken: false
      # Kubernetes would set variables with the prefix ABIDE_, which Abide reads as options.
      enableServiceLinks: false
      # Must be longer than `kubernetes.drain-timeout` and `shutdown-timeout` together.
      terminationGracePeriodSeconds: 975
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        # Avoids changing the owner of all files at each start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: abide
            matchExpressions:
              - {key: app.kubernetes.io/component, operator: NotIn, values: [provision]}
        # Run each node on its own machine.
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: abide
            matchExpressions:
              - {key: app.kubernetes.io/component, operator: NotIn, values: [provision]}
      containers:
        - name: abide
          image: abide
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The node derives its `location` from these variables, unless that option is set. Kubernetes 1.35 sets the labels.
            # For earlier versions, see "Zones" in docs/operate/kubernetes.md.
            - name: POD_TOPOLOGY_REGION
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/region']
            - name: POD_TOPOLOGY_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: POD_TOPOLOGY_MACHINE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: ABIDE_CONFIG
              value: /etc/abide/abide.toml
            - name: ABIDE_NODE_NAME
              value: $(POD_NAME)
            - name: ABIDE_ADVERTISED_ADDRESS
              value: $(POD_NAME).abide-cluster.$(POD_NAMESPACE).svc:5122
            - name: ABIDE_KUBERNETES__STATEFUL_SET
              value: abide
            # Without a limit, the node would size itself for all cores of the machine. `cpu-limit` has priority.
            - name: ABIDE_CPU_REQUEST
              valueFrom:
                resourceFieldRef:
                  resource: requests.cpu
          ports:
            - name: ingress
              containerPort: 8080
            - name: admin
              containerPort: 9070
            - name: node
              containerPort: 5122
          # The node port responds before the node has joined the cluster.
          startupProbe:
            httpGet:
              path: /health/live
              port: node
            periodSeconds: 2
            failureThreshold: 150
          # A node is ready when it has joined the cluster and leads its partitions.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: node
            periodSeconds: 5
            timeoutSeconds: 3
          # Restart a node only if it does not respond for a minute. A node that waits for other nodes or for a slow
          # disk still responds, and a restart would not help.
          livenessProbe:
            httpGet:
              path: /health/live
              port: node
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 75
          resources:
            requests:
              cpu: "1"
              memory: 4Gi
            limits:
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /abide-data
            - name: config
              mountPath: /etc/abide
              readOnly: true
            - name: tmp
              mountPath: /tmp
            # Only this container gets the token, with which it reads its StatefulSet.
            - name: account
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: abide
        - name: tmp
          emptyDir:
            sizeLimit: 1Gi
        - name: account
          projected:
            sources:
              - serviceAccountToken:
                  path: token
              - configMap:
                  name: kube-root-ca.crt
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef:
                        fieldPath: metadata.namespace
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 64Gi
