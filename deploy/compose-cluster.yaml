# Three Milena nodes on one host, each a broker and a controller:
#
#   docker compose -f deploy/compose-cluster.yaml build
#   docker compose -f deploy/compose-cluster.yaml up --detach --wait
#
# Clients on the host connect to localhost:9092, localhost:9093 and localhost:9094. Other services of
# this file connect to milena-1:19092, milena-2:19092 and milena-3:19092.
# The listeners have no authentication, so the ports are published on loopback only.
name: milena-cluster

x-node: &node
  image: milena
  restart: unless-stopped
  # A shutdown transfers partition leadership and flushes the logs.
  stop_grace_period: 5m

x-settings: &settings
  KAFKA_LISTENERS: INTERNAL://:19092,CONTROLLER://:19093,HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@milena-1:19093,2@milena-2:19093,3@milena-3:19093
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_MILENA_CONSOLE_LISTENER: 0.0.0.0:9555
  # For `docker compose exec milena-1 milena …`. The addresses of the HOST listener are valid only on the host.
  MILENA_BOOTSTRAP_SERVER: localhost:19092

services:
  milena-1:
    <<: *node
    build:
      context: ..
      dockerfile: Containerfile
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9404:9404
      - 127.0.0.1:9555:9555 # the console
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://milena-1:19092,HOST://localhost:9092
    volumes:
      - data-1:/var/lib/kafka/data

  milena-2:
    <<: *node
    ports:
      - 127.0.0.1:9093:9092
      - 127.0.0.1:9405:9404
      - 127.0.0.1:9556:9555
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://milena-2:19092,HOST://localhost:9093
    volumes:
      - data-2:/var/lib/kafka/data

  milena-3:
    <<: *node
    ports:
      - 127.0.0.1:9094:9092
      - 127.0.0.1:9406:9404
      - 127.0.0.1:9557:9555
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://milena-3:19092,HOST://localhost:9094
    volumes:
      - data-3:/var/lib/kafka/data

volumes:
  data-1:
  data-2:
  data-3:
