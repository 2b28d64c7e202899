{{- include "abide.addNewValues" . -}}
{{- if and (eq .Values.access.mode "required") (not (include "abide.requiresTls" .)) }}
{{- fail "access.mode required needs tls.certManager.issuer or tls.secretName, and the tls.mode required, because clients send their tokens with each request" }}
{{- end }}
{{- if .Values.tls.certManager.issuer }}
# The certificate of all nodes. `abidectl` in the pods uses it, too.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "abide.fullname" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
spec:
  secretName: {{ include "abide.tlsSecret" . }}
  issuerRef:
    name: {{ .Values.tls.certManager.issuer }}
    kind: {{ .Values.tls.certManager.kind }}
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  dnsNames:
    # Identifies nodes of this cluster.
    - {{ include "abide.certificateName" . }}
    - localhost
    {{- $service := include "abide.fullname" . }}
    - {{ $service }}
    - {{ $service }}.{{ .Release.Namespace }}
    - {{ $service }}.{{ .Release.Namespace }}.svc
    {{- range $i := until (int .Values.replicaCount) }}
    - {{ $service }}-{{ $i }}.{{ include "abide.headless" $ }}
    {{- end }}
  {{- if .Values.dialIn.enabled }}
  {{- $host := include "abide.dialInHost" . }}
  {{- if regexMatch "^[0-9.]+$|:" $host }}
  ipAddresses:
    - {{ $host | quote }}
  {{- else }}
    - {{ $host | quote }}
    {{- if not (hasPrefix "tunnel." $host) }}
    # The Python SDK expects the name of its SRV record.
    - tunnel.{{ $host }}
    {{- end }}
  {{- end }}
  {{- end }}
{{- end }}
