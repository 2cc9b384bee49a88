{{/* Names and labels that several templates use. */}}

{{/*
The start of every object's name. As a subchart, it must differ from the parent's. An installation whose volumes have the
release's name keeps that.
*/}}
{{- define "milena.name" -}}
{{- if .Values.fullnameOverride -}}
{{ .Values.fullnameOverride }}
{{- else if not (contains "/charts/" .Template.BasePath) -}}
{{ .Release.Name }}
{{- else if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" .Release.Name) | dig "metadata" "annotations" "milena/nodes" "" -}}
{{ .Release.Name }}
{{- else -}}
{{ .Release.Name }}-{{ .Chart.Name | lower }}
{{- end -}}
{{- end }}

{{/* The number of nodes that are controllers too. They have the lowest ids. */}}
{{- define "milena.voters" -}}
{{ .Values.voters | default (min .Values.nodes 3) }}
{{- end }}

{{/* The name of the pods' service account, or nothing. */}}
{{- define "milena.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (ternary (include "milena.name" $) "" (not (not .create))) }}{{ end -}}
{{- end }}

{{- define "milena.selector" -}}
app.kubernetes.io/name: milena
app.kubernetes.io/instance: {{ include "milena.name" . | quote }}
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
{{ include "milena.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The security protocol of all Kafka listeners. */}}
{{- define "milena.protocol" -}}
{{ if .Values.sasl.secret }}SASL_{{ end }}{{ if .Values.tls.secret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* The advertised address of the external listener. */}}
{{- define "milena.externalAddress" -}}
{{- with .Values.external -}}
{{ .host | default "$(HOST_IP)" | replace "{id}" "$(NODE_ID)" }}:
{{- if eq .type "NodePort" }}${file:/etc/milena/profiles/nodes:port.$(NODE_ID)}{{ else }}9094{{ end }}
{{- end }}
{{- end }}
