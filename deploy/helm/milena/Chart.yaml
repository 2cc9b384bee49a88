apiVersion: v2
name: milena
description: An Apache Kafka-compatible broker, as one node or a cluster
version: 0.4.0
appVersion: 0.4.0
# A node's id comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
