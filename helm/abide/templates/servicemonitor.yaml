{{- include "abide.addNewValues" . -}}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "abide.fullname" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The headless service includes nodes that are not ready.
  selector:
    matchLabels:
      {{- include "abide.selector" . | nindent 6 }}
      abide/service: headless
  namespaceSelector:
    matchNames: [{{ .Release.Namespace }}]
  endpoints:
    - port: node
      path: {{ .Values.serviceMonitor.path }}
      interval: {{ .Values.serviceMonitor.interval }}
      # Otherwise the label `service` of the operator replaces that of Abide, which names the service of a handler.
      honorLabels: true
      relabelings:
        # The service also selects the Job.
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
          regex: node
          action: keep
        # The alerts in deploy/prometheus/rules.yml expect this job.
        - targetLabel: job
          replacement: abide
      {{- if include "abide.requiresTls" . }}
      scheme: https
      tlsConfig:
        serverName: {{ include "abide.certificateName" . }}
        ca:
          secret:
            name: {{ include "abide.tlsSecret" . }}
            key: ca.crt
      {{- end }}
{{- end }}
