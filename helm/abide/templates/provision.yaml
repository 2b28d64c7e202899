{{- include "abide.addNewValues" . -}}
{{- define "abide.provisionSpec" -}}
spec:
  # Time for pod 0 to be scheduled and to start.
  backoffLimit: 30
  activeDeadlineSeconds: 1800
  template:
    metadata:
      labels:
        {{- include "abide.releaseSelector" . | nindent 8 }}
        app.kubernetes.io/component: provision
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: provision
          image: {{ include "abide.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/abidectl]
          args:
            - --address
            - http://{{ include "abide.fullname" . }}-0.{{ include "abide.headless" . }}:5122
            - provision
            - --if-needed
            - --replication
            - {{ .Values.cluster.replication | quote }}
            - --num-partitions
            - {{ .Values.cluster.partitions | quote }}
            - --yes
          {{- if include "abide.requiresTls" . }}
          env:
            - name: ABIDECTL_CERTIFICATES
              value: /etc/abide-tls
          volumeMounts:
            {{- include "abide.certificateMount" . | nindent 12 }}
          {{- end }}
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 128Mi
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
      {{- if include "abide.requiresTls" . }}
      volumes:
        {{- include "abide.certificateVolume" . | nindent 8 }}
      {{- end }}
{{- end }}
{{- if .Values.provision.enabled }}
{{- $spec := include "abide.provisionSpec" . }}
# Creates the cluster through pod 0, if all pods say that they have no data. It is not a hook, because `helm install --wait`
# runs those after the pods are ready. A Job cannot change, so its name follows its content.
# Pod 0 refuses it until the name of the headless service resolves to it. Its container restarts with the same address.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "abide.fullname" . | trunc 46 | trimSuffix "-" }}-provision-{{ sha256sum $spec | trunc 6 }}
  labels:
    {{- include "abide.commonLabels" . | nindent 4 }}
    {{- include "abide.releaseSelector" . | nindent 4 }}
    app.kubernetes.io/component: provision
{{ $spec }}
{{- end }}
