# Three Milena nodes as a StatefulSet, each a broker and a controller. Requires Kubernetes 1.28 or later.
# Set the image, the storage size and the resources, then:
#
#   kubectl apply -f deploy/kubernetes.yaml
#
# Clients in the same namespace connect to milena:9092. The client listener has no authentication.
# See docs/deployment.md for upgrades and security.

# Gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: milena-nodes
spec:
  clusterIP: None
  # A node becomes ready only after it has reached the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: milena
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
    - {name: http, port: 9404}
---
# The bootstrap address of clients, which leads to ready nodes only.
apiVersion: v1
kind: Service
metadata:
  name: milena
spec:
  selector:
    app.kubernetes.io/name: milena
  ports:
    - {name: kafka, port: 9092}
---
# Any peer on the controller listener has the rights of a node, so only the nodes may reach it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: milena
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: milena
  ingress:
    - ports: [{port: 9092}, {port: 9404}]
    - ports: [{port: 9093}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: milena
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: milena
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: milena
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: milena
spec:
  serviceName: milena-nodes
  replicas: 3
  # New nodes wait for each other, so they must start together.
  podManagementPolicy: Parallel
  # A pod is ready once its replicas are in sync, so a rollout stops the next one only then.
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: milena
  template:
    metadata:
      labels:
        app.kubernetes.io/name: milena
    spec:
      # The broker would read the variables of a service named kafka, such as KAFKA_PORT, as settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: milena
      containers:
        - name: milena
          # Build the Containerfile and push the image to your registry.
          image: registry.example.com/milena:0.2.0
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9404}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: KAFKA_LISTENERS
              value: PLAINTEXT://:9092,CONTROLLER://:9093
            - name: KAFKA_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(POD_NAME).milena-nodes.$(POD_NAMESPACE).svc:9092
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: 0@milena-0.milena-nodes:9093,1@milena-1.milena-nodes:9093,2@milena-2.milena-nodes:9093
            - name: KAFKA_DEFAULT_REPLICATION_FACTOR
              value: "3"
            - name: KAFKA_MIN_INSYNC_REPLICAS
              value: "2"
          # The HTTP endpoint opens before log recovery, so a long start needs no startup probe.
          livenessProbe:
            httpGet: {path: /health/live, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health/synced, port: http}
            timeoutSeconds: 5
            periodSeconds: 5
          # Starting values; see docs/production.md. A memory limit would also limit the page cache.
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/kafka/data
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
