{{/* The spec of a node's pod. With `claim`, it mounts that volume and runs no broker. */}}
{{- define "milena.pod" -}}
{{- $claim := .claim }}
{{- with .root -}}
# The broker would read the variables of a Service named kafka, such as KAFKA_PORT, as settings.
enableServiceLinks: false
automountServiceAccountToken: false
{{- with include "milena.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
terminationGracePeriodSeconds: 300
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if .Values.separateWorkers }}
  {{- $kind := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $pods := dict "matchLabels" (include "milena.selector" . | fromYaml) }}
  {{- $terms := append (get ($affinity.podAntiAffinity | default dict) $kind | default list) (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods) }}
  {{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $kind $terms)) }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- if .Values.racks }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
    labelSelector:
      matchLabels:
        {{- include "milena.selector" . | nindent 8 }}
{{- end }}
{{- if and (eq (int .Values.nodes) 1) (not (contains "POD_IP" .Values.bindAddress)) }}
# A single node is ready before DNS has its address, and a failed lookup would be cached.
hostAliases:
  - {ip: 127.0.0.1, hostnames: [{{ include "milena.name" . }}-0.{{ include "milena.domain" . }}]}
{{- end }}
containers:
  - name: milena
    {{- $repository := required "set image.repository to the repository to which you pushed the image" .Values.image.repository }}
    image: "{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
    {{- with .Values.image.pullPolicy }}
    imagePullPolicy: {{ . }}
    {{- end }}
    {{- if $claim }}
    command: [bash, -c, "trap exit TERM; sleep infinity & wait"]
    {{- else }}
    command: [milena, --env]
    {{- end }}
    ports:
      - {name: replication, containerPort: 9091}
      - {name: kafka, containerPort: 9092}
      - {name: controller, containerPort: 9093}
      - {name: http, containerPort: 9404}
      {{- if .Values.external.type }}
      - {name: external, containerPort: 9094}
      {{- end }}
      {{- if .Values.console.service }}
      - {name: console, containerPort: 9555}
      {{- end }}
      {{- if .Values.registry.enabled }}
      - {name: registry, containerPort: 8081}
      {{- end }}
      {{- if (.Values.httpApi).enabled }}
      - {name: http-api, containerPort: 8082}
      {{- end }}
    env:
      - name: NODE_ID
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
      - name: ZONE
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
      - name: POD_IP
        valueFrom: {fieldRef: {fieldPath: status.podIP}}
      - name: HOST_IP
        valueFrom: {fieldRef: {fieldPath: status.hostIP}}
      - name: MEMORY_REQUEST
        valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: "1"}}
      {{- if eq .Values.external.type "NodePort" }}
      # A change of the ports restarts the pods.
      - name: FIRST_NODE_PORT
        value: {{ quote .Values.external.firstNodePort }}
      {{- end }}
      - name: POD_HOST
        value: {{ include "milena.name" . }}-$(NODE_ID).{{ include "milena.domain" . }}
      - name: BIND
        value: {{ quote .Values.bindAddress }}
      # Commands in the pod find their profile in /etc/milena/profiles.
      - name: XDG_CONFIG_HOME
        value: /etc
      {{- range .Values.env }}
      - {{ toJson . }}
      {{- end }}
      {{- include "milena.variables" . | trim | nindent 6 }}
    {{- if not $claim }}
    # The HTTP endpoint opens before log recovery, so a long start needs no startup probe.
    livenessProbe:
      httpGet: {path: /health/live, port: http}
      timeoutSeconds: 5
      failureThreshold: 6
    readinessProbe:
      httpGet: {path: /health/synced, port: http}
      timeoutSeconds: 5
      periodSeconds: 5
    {{- end }}
    resources: {{ toJson .Values.resources }}
    terminationMessagePolicy: FallbackToLogsOnError
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
    volumeMounts:
      - {name: data, mountPath: /var/lib/kafka/data}
      - {name: tmp, mountPath: /tmp}
      - {name: profile, mountPath: /etc/milena/profiles, readOnly: true}
      {{- if .Values.tls.secret }}
      - {name: tls, mountPath: /etc/milena/tls, readOnly: true}
      {{- end }}
      {{- if .Values.sasl.secret }}
      - {name: sasl, mountPath: /etc/milena/sasl, readOnly: true}
      {{- end }}
      {{- range .Values.extraVolumeMounts }}
      - {{ toJson . }}
      {{- end }}
volumes:
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
  {{- with $claim }}
  - name: data
    persistentVolumeClaim:
      claimName: {{ . }}
  {{- end }}
  - name: tmp
    emptyDir: {}
  - name: profile
    configMap:
      name: {{ include "milena.name" . }}-profile
  {{- with .Values.tls.secret }}
  - name: tls
    secret:
      secretName: {{ quote . }}
  {{- end }}
  {{- with .Values.sasl.secret }}
  - name: sasl
    secret:
      secretName: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
