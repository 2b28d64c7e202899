{{- include "abide.addNewValues" . -}}
{{- $isPublic := ne .Values.service.type "ClusterIP" }}
# For clients and operators in the Kubernetes cluster. Selects ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "abide.fullname" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
  {{- if and .Values.service.annotations (not $isPublic) }}
  annotations:
    {{- toYaml .Values.service.annotations | nindent 4 }}
  {{- end }}
spec:
  type: ClusterIP
  selector:
    {{- include "abide.selector" . | nindent 4 }}
  ports:
    - name: ingress
      port: 8080
      targetPort: ingress
      appProtocol: {{ if include "abide.requiresTls" $ }}https{{ else }}http{{ end }}
    - name: admin
      port: 9070
      targetPort: admin
      appProtocol: {{ if include "abide.requiresTls" $ }}https{{ else }}http{{ end }}
    - name: node
      port: 5122
      targetPort: node
{{- if $isPublic }}
---
# For clients outside the Kubernetes cluster. The other ports can change the cluster, so they stay inside.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "abide.fullname" . }}-public
  labels:
    {{- include "abide.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "abide.selector" . | nindent 4 }}
  ports:
    - name: ingress
      port: 8080
      targetPort: ingress
      appProtocol: {{ if include "abide.requiresTls" $ }}https{{ else }}http{{ end }}
{{- end }}
---
# For traffic between nodes. Nodes must find each other before they are ready. Without TLS, the node port admits only the pods
# of this service, so it also selects the Job.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "abide.headless" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
    abide/service: headless
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "abide.releaseSelector" . | nindent 4 }}
  ports:
    - name: node
      port: 5122
      # A number, because the Endpoints of a service omit a pod that lacks the named port.
      targetPort: 5122
