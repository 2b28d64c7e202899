{{- include "abide.addNewValues" . -}}
{{- if and .Values.storage.existingClaim (gt (int .Values.replicaCount) 1) }}
{{- fail "storage.existingClaim requires replicaCount 1, because every node needs its own volume" }}
{{- end }}
{{- if and .Values.identityPrivateKey.enabled (not .Values.identityPrivateKey.secretName) }}
{{- fail "identityPrivateKey.enabled requires identityPrivateKey.secretName" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "abide.fullname" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "abide.headless" . }}
  # After an outage, a majority of the nodes must run before any of them is ready.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: {{ .Values.minReadySeconds }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "abide.selector" . | nindent 6 }}
  template:
    metadata:
      annotations:
        # Restarts the nodes when their configuration changes, but not for their addresses or the replication of a new cluster.
        {{- $config := include (print $.Template.BasePath "/config.yaml") . }}
        checksum/config: {{ regexReplaceAll "(?m)^ *(addresses|default-replication) = .*$" $config "" | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        {{- include "abide.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "abide.serviceAccount" . }}
      automountServiceAccountToken: false
      # Kubernetes would set variables with the prefix ABIDE_, which Abide reads as options.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.terminationGracePeriodSeconds .Values.drainTimeoutSeconds }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{- toYaml . | nindent 10 }}
          {{- if not .labelSelector }}
          labelSelector:
            matchLabels:
              {{- include "abide.selector" $ | nindent 14 }}
          {{- end }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: abide
          image: {{ include "abide.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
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
            - name: SERVICE_NAME
              value: {{ include "abide.headless" . }}
            - name: ABIDE_CONFIG
              value: /etc/abide/abide.toml
            - name: ABIDE_NODE_NAME
              value: {{ .Values.nodeName | quote }}
            - name: ABIDE_ADVERTISED_ADDRESS
              value: {{ .Values.advertisedAddress | quote }}
            - name: ABIDE_KUBERNETES__STATEFUL_SET
              value: {{ include "abide.fullname" . }}
            - name: ABIDE_KUBERNETES__DRAIN_TIMEOUT
              value: {{ int .Values.drainTimeoutSeconds }}s
            {{- if .Values.dialIn.enabled }}
            - name: ABIDE_DIAL_IN__BIND_PORT
              value: "9060"
            - name: ABIDE_DIAL_IN__ADVERTISED_ADDRESS
              value: {{ include "abide.dialInAddress" . | quote }}
            {{- end }}
            {{- /* Without a limit, a node would size itself for the whole machine. */}}
            {{- $resources := .Values.resources | default dict }}
            {{- $settings := printf "%s %s" (toYaml .Values.env) (.Values.config | default "" | upper | replace "-" "_") }}
            {{- range $resource := list "cpu" "memory" }}
            {{- $option := printf "%s_LIMIT" (upper $resource) }}
            {{- $isSet := regexMatch (printf "(ABIDE_|\\s)%s" $option) $settings }}
            {{- $hasRequest := and (kindIs "map" $resources.requests) (get $resources.requests $resource) }}
            {{- $hasLimit := and (kindIs "map" $resources.limits) (get $resources.limits $resource) }}
            {{- if and $hasRequest (not $hasLimit) (not $isSet) }}
            - name: ABIDE_{{ $option }}
              valueFrom:
                resourceFieldRef:
                  resource: requests.{{ $resource }}
            {{- end }}
            {{- end }}
            {{- if include "abide.requiresTls" . }}
            - name: ABIDECTL_CERTIFICATES
              value: /etc/abide-tls
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - name: ingress
              containerPort: 8080
            - name: admin
              containerPort: 9070
            - name: node
              containerPort: 5122
            {{- if .Values.dialIn.enabled }}
            - name: dial-in
              containerPort: 9060
            {{- end }}
          # The node port responds before the node has joined the cluster.
          startupProbe:
            httpGet:
              path: /health/live
              port: node
              {{- if include "abide.requiresTls" . }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 2
            failureThreshold: 150
          # A node is ready when it has joined the cluster and leads its partitions.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: node
              {{- if include "abide.requiresTls" . }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 5
            timeoutSeconds: 3
          # Restart a node only if it does not respond for a minute. A node that waits for other nodes or for a slow
          # disk still responds, and a restart would not help.
          livenessProbe:
            httpGet:
              path: /health/live
              port: node
              {{- if include "abide.requiresTls" . }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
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
            {{- if .Values.identityPrivateKey.enabled }}
            - name: identity
              mountPath: /opt/identity
              readOnly: true
            {{- end }}
            {{- if include "abide.tlsSecret" . }}
            {{- include "abide.certificateMount" . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "abide.fullname" . }}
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
        {{- if .Values.identityPrivateKey.enabled }}
        - name: identity
          secret:
            secretName: {{ .Values.identityPrivateKey.secretName }}
            defaultMode: 0440
            items:
              - key: {{ .Values.identityPrivateKey.keyName }}
                path: {{ .Values.identityPrivateKey.keyName }}
        {{- end }}
        {{- if include "abide.tlsSecret" . }}
        {{- include "abide.certificateVolume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.storage.existingClaim }}
        - name: data
          persistentVolumeClaim:
            claimName: {{ . }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if not .Values.storage.existingClaim }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
  {{- end }}
