{{/*
The broker's configuration. It is part of the pod template, so a change reaches a node only when the rollout does.
Kubernetes expands $(NAME), and the broker resolves ${dir:DIRECTORY:FILE} and ${file:FILE:KEY}.
*/}}

{{/* The keys that the value `config` can override. */}}
{{- define "milena.defaults" -}}
default.replication.factor: {{ min .Values.nodes 3 }}
min.insync.replicas: {{ min .Values.nodes 2 }}
{{- if .Values.racks }}
replica.selector.class: org.apache.kafka.common.replica.RackAwareReplicaSelector
{{- end }}
{{- if and ((.Values.resources).requests).memory (not ((.Values.resources).limits).memory) }}
milena.memory.bytes: $(MEMORY_REQUEST)
{{- end }}
{{- if .Values.tls.secret }}
ssl.allow.dn.changes: true
{{- end }}
{{- if .Values.sasl.secret }}
sasl.enabled.mechanisms: PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
{{- end }}
{{- if .Values.console.service }}
milena.console.hosts: {{ include "milena.name" . }}-console,{{ include "milena.name" . }}-console.{{ .Release.Namespace }}.svc
{{- end }}
{{- end }}

{{/* The keys that it cannot override. */}}
{{- define "milena.managed" -}}
{{- $domain := include "milena.domain" . }}
{{- $protocol := include "milena.protocol" . }}
{{- $external := .Values.external.type }}
{{- $voters := list }}
{{- range until (int (include "milena.voters" .)) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . (include "milena.name" $) . $domain) }}
{{- end }}
node.id: $(NODE_ID)
process.roles: ${file:/etc/milena/profiles/nodes:roles.$(NODE_ID)}
log.dirs: /var/lib/kafka/data
controller.quorum.voters: {{ join "," $voters }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: REPLICATION
listeners: CLIENT://$(BIND):9092,REPLICATION://$(BIND):9091,CONTROLLER://$(BIND):9093
  {{- if $external }},EXTERNAL://$(BIND):9094{{ end }}
advertised.listeners: CLIENT://$(POD_HOST):9092,REPLICATION://$(POD_HOST):9091,CONTROLLER://$(POD_HOST):9093
  {{- if $external }},EXTERNAL://{{ include "milena.externalAddress" . }}{{ end }}
listener.security.protocol.map: CLIENT:{{ $protocol }},REPLICATION:{{ $protocol }},CONTROLLER:{{ $protocol }}
  {{- if $external }},EXTERNAL:{{ $protocol }}{{ end }}
config.providers: dir,env,file
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.file.class: org.apache.kafka.common.config.provider.FileConfigProvider
milena.http.listener: $(BIND):9404
milena.console: {{ .Values.console.mode | quote }}
milena.console.listener: {{ ternary "$(BIND)" "127.0.0.1" .Values.console.service }}:9555
milena.console.url: {{ .Values.console.url | quote }}
milena.registry.enable: {{ .Values.registry.enabled }}
milena.registry.listener: $(BIND):8081
{{- if (.Values.httpApi).enabled }}
milena.http.api.enable: true
milena.http.api.listener: $(BIND):8082
milena.http.api.https: {{ ternary "on" "off" (not (empty .Values.tls.secret)) | quote }}
{{- end }}
{{- if .Values.racks }}
broker.rack: $(ZONE)
{{- end }}

{{- if .Values.tls.secret }}
ssl.truststore.location: /etc/milena/tls/ca.crt
{{- if .Values.tls.keystore }}
ssl.keystore.location: /etc/milena/tls/{{ .Values.tls.keystore }}
{{- else }}
ssl.keystore.location: /etc/milena/tls/tls.crt
milena.ssl.key.location: /etc/milena/tls/tls.key
{{- end }}
milena.registry.https: "on"
{{- if and .Values.console.service (not .Values.console.url) }}
milena.console.https: "on"
{{- end }}
{{- end }}

{{- if .Values.sasl.secret }}
{{- $module := "org.apache.kafka.common.security.plain.PlainLoginModule required" }}
{{- $password := quote "${dir:/etc/milena/sasl:node}" }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: User:node{{ range .Values.sasl.admins }};User:{{ . }}{{ end }}
sasl.mechanism.inter.broker.protocol: PLAIN
sasl.mechanism.controller.protocol: PLAIN
{{- range list "replication" "controller" }}
listener.name.{{ . }}.sasl.enabled.mechanisms: PLAIN
listener.name.{{ . }}.plain.sasl.jaas.config: {{ $module }} username="node" password={{ $password }} user_node={{ $password }};
{{- end }}
{{- range compact (list "client" (and $external "external")) }}
listener.name.{{ . }}.plain.sasl.jaas.config: {{ $module }}
  {{- range concat $.Values.sasl.admins $.Values.sasl.users | uniq }} user_{{ . }}="${dir:/etc/milena/sasl:{{ . }}}"{{ end }};
{{- end }}
{{- end }}
{{- end }}

{{/* All keys as KAFKA_* variables. toJson prints a large number without an exponent. */}}
{{- define "milena.variables" -}}
{{- $defaults := include "milena.defaults" . | fromYaml }}
{{- $managed := include "milena.managed" . | fromYaml }}
{{- range $key, $value := mergeOverwrite $defaults .Values.config $managed }}
- name: KAFKA_{{ $key | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
{{- end }}
{{- end }}
