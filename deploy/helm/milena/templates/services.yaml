# Gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "milena.name" . }}-nodes
  {{- include "milena.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # A node becomes ready only after it has reached the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "milena.selector" . | nindent 4 }}
  ports:
    - {name: replication, port: 9091}
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
    - {name: http, port: 9404}
---
# The bootstrap address of clients, which leads to ready nodes only.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "milena.name" . }}
  {{- include "milena.metadata" . | nindent 2 }}
spec:
  selector:
    {{- include "milena.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    {{- if .Values.registry.enabled }}
    - {name: registry, port: 8081}
    {{- end }}
    {{- if (.Values.httpApi).enabled }}
    - {name: http-api, port: 8082}
    {{- end }}
{{- if .Values.console.service }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "milena.name" . }}-console
  {{- include "milena.metadata" . | nindent 2 }}
spec:
  # A session belongs to one node.
  sessionAffinity: ClientIP
  selector:
    {{- include "milena.selector" . | nindent 4 }}
  ports:
    - {name: console, port: 9555}
{{- end }}
{{- if .Values.external.type }}
{{- range $id := until (int .Values.nodes) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "milena.name" $ }}-external-{{ $id }}
  {{- include "milena.metadata" $ | nindent 2 }}
  annotations: {{ toJson $.Values.external.annotations | replace "{id}" (toString $id) }}
spec:
  type: {{ $.Values.external.type }}
  # A node can lead some partitions while it catches up on others.
  publishNotReadyAddresses: true
  selector:
    {{- include "milena.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "milena.name" $ }}-{{ $id }}
  ports:
    - name: external
      port: 9094
      {{- if eq $.Values.external.type "NodePort" }}
      nodePort: {{ add $.Values.external.firstNodePort $id }}
      {{- end }}
{{- end }}
{{- end }}
