{{/*
`helm upgrade --reuse-values` keeps the values of the chart that was first installed, through any number of upgrades.
Templates include this first.
*/}}
{{- define "abide.addNewValues" -}}
{{- $defaults := dict "tls" (dict "mode" "required" "certManager" (dict "issuer" "" "kind" "Issuer")) "access" (dict "mode" "off") "rbac" (dict "create" true) "drainTimeoutSeconds" 900 }}
{{- range $key, $value := $defaults }}
{{- if not (hasKey $.Values $key) }}{{ $_ := set $.Values $key $value }}{{ end }}
{{- end }}
{{- /* With `--set dialIn.enabled=true`, the section exists but is incomplete. */}}
{{- $dialIn := dict "enabled" false "advertisedAddress" "" "service" (dict "type" "ClusterIP" "port" 9060) }}
{{- $_ := set .Values "dialIn" (merge (.Values.dialIn | default dict) $dialIn) }}
{{- end }}

{{- define "abide.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 50 | trimSuffix "-" }}
{{- end }}

{{- define "abide.fullname" -}}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride | trunc 50 | trimSuffix "-" }}
{{- else if contains (include "abide.name" .) .Release.Name }}
{{- .Release.Name | trunc 50 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name (include "abide.name" .) | trunc 50 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{- define "abide.headless" -}}
{{- include "abide.fullname" . }}-cluster
{{- end }}

{{/* The labels that the nodes share with the Job. */}}
{{- define "abide.releaseSelector" -}}
app.kubernetes.io/name: {{ include "abide.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "abide.selector" -}}
{{ include "abide.releaseSelector" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "abide.commonLabels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "abide.labels" -}}
{{ include "abide.selector" . }}
{{ include "abide.commonLabels" . }}
{{- end }}

{{- define "abide.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}
{{- end }}

{{- define "abide.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ .Values.serviceAccount.name | default (include "abide.fullname" .) }}
{{- else -}}
{{ .Values.serviceAccount.name | default "default" }}
{{- end }}
{{- end }}

{{/*
Node ports of all nodes, through the headless service. A new cluster needs an answer from each pod's own name. The name of the
service admits the Job, and pods that are added while the others run.
*/}}
{{- define "abide.addresses" -}}
{{- $addresses := list }}
{{- range $i := until (int .Values.replicaCount) }}
{{- $addresses = append $addresses (printf "%s-%d.%s:5122" (include "abide.fullname" $) $i (include "abide.headless" $)) }}
{{- end }}
{{- append $addresses (printf "%s:5122" (include "abide.headless" .)) | toJson }}
{{- end }}

{{/* The name in the certificates of nodes. */}}
{{- define "abide.certificateName" -}}
node.{{ .Values.cluster.name | lower }}.abide
{{- end }}

{{/* The Secret with the certificate of the nodes; empty without TLS. */}}
{{- define "abide.tlsSecret" -}}
{{- if .Values.tls.secretName }}{{ .Values.tls.secretName }}
{{- else if .Values.tls.certManager.issuer }}{{ include "abide.fullname" . }}-tls
{{- end }}
{{- end }}

{{/* Not empty if clients must use TLS. */}}
{{- define "abide.requiresTls" -}}
{{- if and (include "abide.tlsSecret" .) (eq .Values.tls.mode "required") }}true{{ end }}
{{- end }}

{{- define "abide.dialInService" -}}
{{- include "abide.fullname" . }}-dial-in
{{- end }}

{{/* The host:port in connect keys. */}}
{{- define "abide.dialInAddress" -}}
{{- $inside := printf "%s.%s.svc:%d" (include "abide.dialInService" .) .Release.Namespace (int .Values.dialIn.service.port) }}
{{- .Values.dialIn.advertisedAddress | default $inside }}
{{- end }}

{{- define "abide.dialInHost" -}}
{{- regexReplaceAll ":[0-9]+$" (include "abide.dialInAddress" .) "" | trimAll "[]" | lower }}
{{- end }}

{{- define "abide.certificateMount" -}}
- name: certificates
  mountPath: /etc/abide-tls
  readOnly: true
{{- end }}

{{/* `abidectl` expects the names operator.pem and operator.key. */}}
{{- define "abide.certificateVolume" -}}
- name: certificates
  secret:
    secretName: {{ include "abide.tlsSecret" . }}
    defaultMode: 0440
    items:
      - key: ca.crt
        path: ca.pem
      - key: tls.crt
        path: operator.pem
      - key: tls.key
        path: operator.key
{{- end }}
