# One Milena broker:
#
#   docker compose -f deploy/compose.yaml up --detach --wait
#
# Clients on the host connect to localhost:9092, and other services of this file to milena:19092.
# The listeners have no authentication, so the ports are published on loopback only.
name: milena

services:
  milena:
    image: milena
    build:
      context: ..
      dockerfile: Containerfile
    restart: unless-stopped
    # A shutdown completes requests in progress and flushes the logs.
    stop_grace_period: 5m
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9404:9404 # metrics and health checks
      - 127.0.0.1:9555:9555 # the console
    environment:
      KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://milena:19092,HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_MILENA_CONSOLE_LISTENER: 0.0.0.0:9555
    volumes:
      - data:/var/lib/kafka/data

volumes:
  data:
