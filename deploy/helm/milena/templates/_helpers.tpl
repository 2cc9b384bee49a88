{{/* Names and labels that several templates use. */}}

{{- define "milena.selector" -}}
app.kubernetes.io/name: milena
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The namespace and the labels of an object. The labels come last, so that a caller can add to them. */}}
{{- define "milena.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "milena.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The domain of the pods' names. */}}
{{- define "milena.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The security protocol of all Kafka listeners. */}}
{{- define "milena.protocol" -}}
{{ if .Values.sasl.secret }}SASL_{{ end }}{{ if .Values.tls.secret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* The advertised address of the external listener. The node id is the last digit of a node port. */}}
{{- define "milena.externalAddress" -}}
{{- with .Values.external -}}
{{ .host | default "$(HOST_IP)" | replace "{id}" "$(NODE_ID)" }}:
{{- if eq .type "NodePort" }}{{ div .firstNodePort 10 }}$(NODE_ID){{ else }}9094{{ end }}
{{- end }}
{{- end }}
