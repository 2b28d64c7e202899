{{- include "abide.addNewValues" . -}}
{{- if .Values.dialIn.enabled }}
{{- $service := .Values.dialIn.service }}
{{- if not (include "abide.tlsSecret" .) }}
{{- fail "dialIn.enabled requires tls.certManager.issuer or tls.secretName, because runners send their tokens to this port" }}
{{- end }}
{{- if and (ne $service.type "ClusterIP") (not .Values.dialIn.advertisedAddress) }}
{{- fail (printf "dialIn.service.type %s requires dialIn.advertisedAddress, the host:port at which runners reach it" $service.type) }}
{{- end }}
# For runners. Selects ready pods. The node is the HTTP/2 client on this port, so a proxy for HTTP cannot serve it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "abide.dialInService" . }}
  labels:
    {{- include "abide.labels" . | nindent 4 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  selector:
    {{- include "abide.selector" . | nindent 4 }}
  ports:
    - name: dial-in
      port: {{ int $service.port }}
      targetPort: dial-in
      appProtocol: tcp
      {{- if and $service.nodePort (ne $service.type "ClusterIP") }}
      nodePort: {{ int $service.nodePort }}
      {{- end }}
{{- end }}
