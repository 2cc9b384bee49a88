# The address and login of `kubectl exec POD -- milena …`, and the settings that differ between nodes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "milena.name" . }}-profile
  {{- include "milena.metadata" . | nindent 2 }}
data:
  # They are not in the pod template, so that adding a broker restarts no other one.
  nodes: |
    {{- range $id := until (int .Values.nodes) }}
    roles.{{ $id }}=broker{{ if lt $id (int (include "milena.voters" $)) }},controller{{ end }}
    port.{{ $id }}={{ add $.Values.external.firstNodePort $id }}
    {{- end }}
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
