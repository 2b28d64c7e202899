{{- include "abide.addNewValues" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "abide.fullname" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
data:
  abide.toml: |
    cluster-name = {{ .Values.cluster.name | toJson }}
    base-dir = "/abide-data"
    auto-provision = false
    default-replication = {{ .Values.cluster.replication }}
    default-num-partitions = {{ .Values.cluster.partitions }}
    {{- with .Values.memory.rocksdb }}
    rocksdb-total-memory-size = {{ . | toJson }}
    {{- end }}
    log-filter = {{ .Values.logging.env_filter | toJson }}
    log-format = {{ .Values.logging.format | toJson }}
    {{- with .Values.config }}

    {{- . | trim | nindent 4 }}
    {{- end }}

    [admin.query-engine]
    {{- with .Values.memory.queryEngine }}
    memory-size = {{ . | toJson }}
    {{- end }}

    [worker.invoker]
    {{- with .Values.memory.invoker }}
    memory-limit = {{ . | toJson }}
    {{- end }}
    {{- if .Values.identityPrivateKey.enabled }}
    request-identity-private-key-pem-file = {{ printf "/opt/identity/%s" .Values.identityPrivateKey.keyName | toJson }}
    {{- end }}

    [metadata-client]
    addresses = {{ include "abide.addresses" . }}
    {{- if include "abide.tlsSecret" . }}

    [tls]
    mode = {{ .Values.tls.mode | toJson }}
    certificate-file = "/etc/abide-tls/operator.pem"
    key-file = "/etc/abide-tls/operator.key"
    authority-file = "/etc/abide-tls/ca.pem"
    {{- end }}
    {{- if ne .Values.access.mode "off" }}

    [access]
    mode = {{ .Values.access.mode | toJson }}
    {{- end }}
