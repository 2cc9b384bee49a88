# The values of the scenario `secure`, which enables every feature.
racks: true
tls:
  secret: milena-tls
sasl:
  secret: milena-users
  admins: [admin]
  users: [alice]
external:
  type: LoadBalancer
  host: kafka-{id}.test
  annotations:
    hostname: kafka-{id}.test
console:
  service: true
registry:
  enabled: true
monitoring:
  podMonitor: true
  labels:
    release: prometheus
env:
  - {name: HOURS, value: "72"}
config:
  log.retention.hours: ${env:HOURS}
  log.retention.bytes: 10000000000
  auto.create.topics.enable: false
