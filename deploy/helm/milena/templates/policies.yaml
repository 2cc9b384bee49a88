{{- if .Values.networkPolicy }}
---
# Without SASL, any peer on the controller listener has the rights of a node.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "milena.name" . }}
  {{- include "milena.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "milena.selector" . | nindent 6 }}
  ingress:
    - ports: [{port: 8081}, {port: 8082}, {port: 9092}, {port: 9094}, {port: 9404}, {port: 9555}]
    - ports: [{port: 9091}, {port: 9093}]
      from:
        - podSelector:
            matchLabels:
              {{- include "milena.selector" . | nindent 14 }}
{{- end }}
{{- if gt (int .Values.nodes) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "milena.name" . }}
  {{- include "milena.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "milena.selector" . | nindent 6 }}
{{- end }}
