{{/* Rejects values that contradict each other. values.schema.json checks each value alone. */}}
{{- define "milena.checkValues" -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,49}$" (include "milena.name" .)) }}
  {{- fail "the release name or fullnameOverride is used for Services: start it with a letter, and use at most 50 letters, digits and hyphens" }}
{{- end }}
{{- $voters := int (include "milena.voters" .) }}
{{- if or (gt $voters (int .Values.nodes)) (and (lt $voters 3) (gt (int .Values.nodes) 1)) }}
  {{- fail (printf "nodes is %v and voters is %d; use one node, or at least as many as three or five voters" .Values.nodes $voters) }}
{{- end }}
{{- range .Values.recovery }}
  {{- if ge (int .) (int $.Values.nodes) }}
    {{- fail (printf "recovery names node %v, but nodes is %v; the ids start at 0" . $.Values.nodes) }}
  {{- end }}
{{- end }}
{{- range keys (include "milena.selector" . | fromYaml) }}
  {{- if hasKey ($.Values.podLabels | default dict) . }}
    {{- fail (printf "podLabels cannot set %s, by which the chart selects its pods" .) }}
  {{- end }}
{{- end }}
{{- $managed := include "milena.managed" . | fromYaml }}
{{- $defaults := include "milena.defaults" . | fromYaml }}
{{- with .Values }}

{{- range $key, $value := .config }}
  {{- if or (hasKey $managed $key) (has $key (list "broker.id" "log.dir" "metadata.log.dir" "controller.quorum.bootstrap.servers" "security.inter.broker.protocol")) }}
    {{- fail (printf "config cannot set %s, which the chart derives from its other values" $key) }}
  {{- end }}
  {{- if and (regexMatch "(replication\\.factor|min\\.isr)$" $key) (gt (int $value) (int $.Values.nodes)) }}
    {{- fail (printf "config sets %s to %v, but nodes is %v; lower it" $key $value $.Values.nodes) }}
  {{- end }}
{{- end }}
{{- $config := mergeOverwrite $defaults .config }}
{{- if gt (int (get $config "min.insync.replicas")) (int (get $config "default.replication.factor")) }}
  {{- fail "min.insync.replicas exceeds default.replication.factor; set both in config" }}
{{- end }}
{{- range .env }}
  {{- if regexMatch "^(KAFKA_.*|NODE_ID|POD_HOST|POD_IP|HOST_IP|BIND|ZONE|MEMORY_REQUEST)$" .name }}
    {{- fail (printf "env cannot set %s; set the broker's keys in config" .name) }}
  {{- end }}
{{- end }}

{{- $users := concat .sasl.admins .sasl.users }}
{{- if and .tls.keystore (not .tls.secret) }}
  {{- fail "tls.keystore needs tls.secret" }}
{{- else if and $users (not .sasl.secret) }}
  {{- fail "sasl.admins and sasl.users need sasl.secret, which holds their passwords" }}
{{- else if and .sasl.secret (not $users) }}
  {{- fail "sasl.secret needs at least one name in sasl.admins or sasl.users" }}
{{- else if has "node" $users }}
  {{- fail "the user name node is reserved for the nodes; remove it from sasl.admins and sasl.users" }}
{{- end }}

{{- if and .external.host (not .external.type) }}
  {{- fail "external.host needs external.type" }}
{{- else if and .external.type (not (and .tls.secret .sasl.secret)) (not .external.allowInsecure) }}
  {{- fail "external.type needs tls.secret and sasl.secret; on a trusted network, set external.allowInsecure=true instead" }}
{{- else if and (eq .external.type "LoadBalancer") (not .external.host) }}
  {{- fail "external.type=LoadBalancer needs external.host, such as kafka-{id}.example.com" }}
{{- else if and (eq .external.type "LoadBalancer") (gt (int .nodes) 1) (not (contains "{id}" .external.host)) }}
  {{- fail "external.host must contain {id}, because each node has its own load balancer" }}
{{- end }}

{{- if and .console.service (eq .console.mode "off") }}
  {{- fail "console.service needs a console.mode other than off" }}
{{- else if and .console.url (not .console.service) }}
  {{- fail "console.url needs console.service=true" }}
{{- else if and .console.service .sasl.secret (not (hasPrefix "https:" .console.url)) (or .console.url (not .tls.secret)) }}
  {{- fail "the console's login needs HTTPS: set an https console.url, or tls.secret without a console.url" }}
{{- else if and .registry.enabled .sasl.secret (not .tls.secret) }}
  {{- fail "the registry's login needs HTTPS: set tls.secret" }}
{{- else if and (.httpApi).enabled .sasl.secret (not .tls.secret) }}
  {{- fail "the HTTP API's login needs HTTPS: set tls.secret" }}
{{- end }}
{{- end }}
{{- end }}

{{/* Rejects changes that endanger an existing cluster. `lookup` finds nothing under `helm template`. */}}
{{- define "milena.checkChanges" -}}
{{- $name := include "milena.name" . }}
{{- $nodes := int .Values.nodes }}
{{- $voters := int (include "milena.voters" .) }}
{{- $namespace := .Release.Namespace }}

{{- /* The claims outlive the release. Node 0 alone does not show how many voters its cluster had, so they are annotated. */}}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items }}
  {{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}
    {{- $id := .metadata.name | splitList "-" | last | atoi }}
    {{- $before := dig "annotations" "milena/nodes" (ternary $voters 3 (eq $id 0)) .metadata }}
    {{- $isRemoved := dig "annotations" "milena/decommissioned" "" .metadata }}
    {{- if ne (int $before) $voters }}
      {{- fail (printf "the voters cannot change from %v to %v, because the claim %s belongs to that cluster; docs/operations/kubernetes.md describes how to grow one node to three, or to mirror the data" $before $voters .metadata.name) }}
    {{- else if and (ge $id $nodes) (not $isRemoved) }}
      {{- fail (printf "nodes=%d would stop broker %d, which may have the only replicas of partitions; first run: kubectl exec %s-0 -- milena brokers decommission --id %d --execute && kubectl annotate pvc %s milena/decommissioned=true" $nodes $id $name $id .metadata.name) }}
    {{- else if and (lt $id $nodes) $isRemoved (not (lookup "v1" "Pod" $namespace (printf "%s-%d" $name $id))) }}
      {{- fail (printf "broker %d was decommissioned, and cannot start with its old volume; first run: kubectl delete pvc %s" $id .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if lookup "apps/v1" "StatefulSet" $namespace $name }}
  {{- range .Values.recovery }}
    {{- if not (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%v" $name .)) }}
      {{- fail (printf "recovery names node %v, which has no claim; to get an empty one, first start the nodes with recovery=[]" .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Another name would mean new claims, and so an empty cluster. */}}
{{- if and .Values.fullnameOverride (not (lookup "apps/v1" "StatefulSet" $namespace $name)) }}
  {{- range list .Release.Name (printf "%s-%s" .Release.Name (lower .Chart.Name)) }}
    {{- $metadata := get (lookup "apps/v1" "StatefulSet" $namespace .) "metadata" | default dict }}
    {{- if and (eq (dig "labels" "app.kubernetes.io/name" "" $metadata) "milena") (eq (dig "annotations" "meta.helm.sh/release-name" "" $metadata) $.Release.Name) }}
      {{- fail (printf "fullnameOverride cannot rename %s, because its volumes have that name" .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" $namespace $name }}
  {{- $claim := first .spec.volumeClaimTemplates }}
  {{- $protocol := include "milena.protocol" $ }}
  {{- $installed := dig "annotations" "milena/initial-protocol" $protocol $claim.metadata }}
  {{- $size := dig "annotations" "milena/initial-size" $.Values.storage.size $claim.metadata }}
  {{- if ne $installed $protocol }}
    {{- fail (printf "the protocol cannot change from %s to %s in a rollout, because the nodes could not reach each other; restore tls.secret and sasl.secret, or uninstall and install again, which keeps the volumes" $installed $protocol) }}
  {{- else if ne $size $.Values.storage.size }}
    {{- fail (printf "storage.size cannot change from %s in an upgrade; expand the volumes as docs/operations/kubernetes.md describes" $size) }}
  {{- else if ne (get $claim.spec "storageClassName") $.Values.storage.className }}
    {{- fail (printf "storage.className cannot change from %q, because the volumes exist" (get $claim.spec "storageClassName")) }}
  {{- end }}

  {{- /* A rollout starts with the last pod, whatever the state of the others. If that is the failed pod, it stops no second one. */}}
  {{- $staying := int (min .spec.replicas $nodes) }}
  {{- $ready := list }}
  {{- range $id := until $staying }}
    {{- range lookup "v1" "Pod" $namespace (printf "%s-%d" $name $id) | dig "status" "conditions" list }}
      {{- if and (eq .type "Ready") (eq .status "True") }}
        {{- $ready = append $ready $id }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if and (lt (len $ready) $staying) (gt (len $ready) 1) (has (int (sub $staying 1)) $ready) (not $.Values.allowDegradedUpgrade) (not $.Values.recovery) }}
    {{- fail "one node is not ready, and a rollout would stop a second one; repair it first, or accept an outage with allowDegradedUpgrade=true" }}
  {{- end }}
{{- end }}
{{- end }}
