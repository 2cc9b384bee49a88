# The address and login of `kubectl exec POD -- milena …`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-profile
  {{- include "milena.metadata" . | nindent 2 }}
data:
  default: node
  node.properties: |
    config.providers=dir,env
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
    bootstrap.servers=${env:POD_HOST}:9091
    security.protocol={{ include "milena.protocol" . }}
    {{- if .Values.tls.secret }}
    ssl.truststore.location=/etc/milena/tls/ca.crt
    {{- end }}
    {{- if .Values.sasl.secret }}
    sasl.mechanism=PLAIN
    sasl.username=node
    sasl.password=${dir:/etc/milena/sasl:node}
    {{- end }}
