{{- include "milena.checkValues" . }}
{{- include "milena.checkChanges" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "milena.name" . }}
  {{- include "milena.metadata" . | nindent 2 }}
spec:
  serviceName: {{ include "milena.name" . }}-nodes
  replicas: {{ ternary .Values.nodes 0 (empty .Values.recovery) }}
  # New nodes wait for each other, so they must start together.
  podManagementPolicy: Parallel
  # A pod is ready once its replicas are in sync, so a rollout stops the next one only then.
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "milena.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "milena.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "milena.pod" (dict "root" .) | nindent 6 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        # _checks.tpl reads these. milena/nodes counts the voters. This template is immutable, so the API server rejects a change even without Helm.
        annotations:
          milena/nodes: {{ include "milena.voters" . | quote }}
          milena/initial-protocol: {{ include "milena.protocol" . }}
          milena/initial-size: {{ .Values.storage.size }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
