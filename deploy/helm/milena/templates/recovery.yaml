{{- /* These pods lack the labels of the nodes, so no Service leads to them. */}}
{{- range $id := .Values.recovery }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "milena.name" $ }}-recovery-{{ $id }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    app.kubernetes.io/name: milena-recovery
    app.kubernetes.io/instance: {{ include "milena.name" $ | quote }}
    apps.kubernetes.io/pod-index: {{ quote $id }}
spec:
  {{- include "milena.pod" (dict "root" $ "claim" (printf "data-%s-%v" (include "milena.name" $) $id)) | nindent 2 }}
{{- end }}
