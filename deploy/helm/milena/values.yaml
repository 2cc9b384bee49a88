# docs/operations/kubernetes.md explains these values, and which of them are fixed after the installation.

# The start of every object's name. The default is the release's name, or RELEASE-milena in a subchart.
fullnameOverride: ""

image:
  # Required: the repository to which you pushed the image.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never. Empty leaves it to Kubernetes.
  pullPolicy: ""
  # The names of Secrets.
  pullSecrets: []

# The number of brokers: 1, or at least 3.
nodes: 3
# How many of them are controllers too: 3 or 5. 0 selects 3, or 1 for a single node.
voters: 0

storage:
  # The size of each node's volume.
  size: 100Gi
  # Empty selects the default storage class.
  className: ""

# Further keys of config/reference.md, such as `log.retention.hours: 72`.
config: {}
# Further variables of the container, in Kubernetes' format. `config` can refer to them as ${env:NAME}.
env: []

# The broker plans with the memory limit, or else with the request. A limit also limits the page cache.
# See docs/operations/production.md.
resources:
  requests:
    cpu: "1"
    memory: 1Gi

# Gives each pod a worker of its own. Turn it off only for development.
separateWorkers: true
# Spreads the pods over zones, and sets broker.rack to the zone. The latter needs Kubernetes 1.35.
racks: false
nodeSelector: {}
tolerations: []
# It is combined with the rule of separateWorkers.
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# Further volumes of the pod and their mounts, in Kubernetes' format.
extraVolumes: []
extraVolumeMounts: []
serviceAccount:
  create: false
  # With `create`, the default is the name of the other objects. Without it, this names an existing account.
  name: ""
  # For example those of a cloud's workload identity.
  annotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# The address that the listeners bind: 0.0.0.0, "[::]" for IPv6, or $(POD_IP).
bindAddress: 0.0.0.0
# Restricts the replication and controller ports to the pods of this release.
networkPolicy: true
# Permits an upgrade that stops a second node while one is not ready.
allowDegradedUpgrade: false
# Stops all nodes, and starts a pod RELEASE-recovery-ID without a broker on the volume of each listed node.
recovery: []

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It enables TLS on all Kafka listeners, and is reloaded when it changes.
  secret: ""
  # An entry of that Secret with both the private key and the certificate, in place of tls.key and tls.crt.
  keystore: ""

sasl:
  # A Secret with the password of each user, and of the user `node`. It enables logins and ACLs.
  secret: ""
  # PLAIN users who bypass the ACLs.
  admins: []
  # PLAIN users who need ACLs.
  users: []

external:
  # LoadBalancer or NodePort adds a listener for clients outside Kubernetes, with one Service per node.
  type: ""
  # The name that those clients use. {id} stands for the node id. With NodePort, the default is the worker's IP address.
  host: ""
  # With NodePort, the port of node 0. The other nodes use the next ones.
  firstNodePort: 30090
  # The annotations of each Service. {id} stands for the node id.
  annotations: {}
  # Permits this listener without TLS or without SASL.
  allowInsecure: false

console:
  # "on", "read-only" or "off", with the quotes.
  mode: "on"
  # Adds the Service RELEASE-console. Without it, the console is reachable only with kubectl port-forward.
  service: false
  # The URL of your ingress or proxy in front of that Service.
  url: ""

registry:
  # Serves the schema registry on port 8081 of the Service RELEASE.
  enabled: false

httpApi:
  # Produces and fetches records over HTTP, on port 8082 of the Service RELEASE.
  enabled: false

monitoring:
  # Adds a PodMonitor for the Prometheus Operator.
  podMonitor: false
  # Adds a PrometheusRule: --set-file monitoring.rules=config/prometheus-alerts.yaml
  rules: ""
  # The labels by which your Prometheus selects both.
  labels: {}
