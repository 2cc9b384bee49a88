# Milena's container image. Podman works in place of Docker.
#
#   docker build -f Containerfile -t milena .
#   docker run -p 9092:9092 -v milena:/var/lib/kafka/data milena
#
# Configure it with the KAFKA_* variables of Apache Kafka's image. For clients on other machines, add
# -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST:9092. See docs/operations/deployment.md.
ARG BASE=docker.io/library/debian:trixie-slim

FROM $BASE AS build
RUN apt-get update && apt-get install --yes --no-install-recommends \
        ca-certificates gcc libc6-dev make python3 rustup \
    && rustup toolchain install --profile minimal stable
WORKDIR /milena
COPY . .
ARG MILENA_COMMIT
# Each compiler needs up to 2 GB. Docker Desktop often has more cores than its memory allows.
RUN mkdir --parents /files/bin /files/share/doc/milena \
    && packaging/licenses.py "$(rustc --print host-tuple)" /files/share/doc/milena \
    && jobs=$(awk '/^MemTotal/ { print int($2 / 1800000) }' /proc/meminfo) \
    && cargo build --locked --profile dist --jobs $((jobs < 1 ? 1 : jobs < $(nproc) ? jobs : $(nproc))) \
    && install --strip target/dist/milena /files/bin

# `--build-context files=DIRECTORY` replaces this stage with an unpacked archive, so that nothing is compiled.
FROM scratch AS files
COPY --from=build /files /

FROM $BASE
LABEL org.opencontainers.image.title=Milena org.opencontainers.image.licenses=Apache-2.0
# CA certificates verify an OAuth issuer or an object store, health checks use nc, and Kerberos needs its library.
RUN test -f /etc/ssl/certs/ca-certificates.crt -a -x /usr/bin/nc -a -d /usr/share/doc/libgssapi-krb5-2 \
    || (apt-get update && apt-get install --yes --no-install-recommends ca-certificates libgssapi-krb5-2 netcat-openbsd && rm -r /var/lib/apt/lists/*)
COPY --from=files /bin/milena /usr/local/bin/milena
COPY --from=files /share/doc/milena /usr/local/share/doc/milena
COPY config/container /tmp/container
RUN /tmp/container/install && rm -r /tmp/container
# Kubernetes can verify runAsNonRoot only for a numeric id.
USER 1000
WORKDIR /var/lib/kafka
VOLUME /var/lib/kafka/data
EXPOSE 8081 8082 9092 9404
ENV PATH=$PATH:/opt/kafka/bin
# MILENA_DEFAULT_* applies only where no file, KAFKA_* variable or --override sets the key.
ENV MILENA_DEFAULT_LISTENERS=PLAINTEXT://:9092 \
    MILENA_DEFAULT_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 \
    MILENA_DEFAULT_LOG_DIRS=/var/lib/kafka/data \
    MILENA_DEFAULT_MILENA_HTTP_LISTENER=0.0.0.0:9404 \
    MILENA_DEFAULT_MILENA_HTTP_API_LISTENER=0.0.0.0:8082 \
    MILENA_DEFAULT_MILENA_REGISTRY_LISTENER=0.0.0.0:8081 \
    MILENA_CONFIG_FILES=/mnt/shared/config/server.properties:/bitnami/kafka/config/server.properties:/opt/bitnami/kafka/config/server.properties \
    MILENA_VOLUMES=/bitnami/kafka/data:/kafka/data:/tmp/kraft-combined-logs:/tmp/kafka-logs \
    MILENA_BITNAMI_CONFIG=/bitnami/kafka/config:/opt/bitnami/kafka/config \
    MILENA_ENV_FILE=/etc/kafka/kafka.properties \
    MILENA_HEALTH_FILE=/dev/shm/milena-health
# Kerberos must write its replay cache, even if the root file system is read-only.
ENV KRB5RCACHEDIR=/dev/shm
ENTRYPOINT ["/etc/kafka/docker/run"]
# The first check follows one interval. --start-interval would fail in builders older than Docker 25.
HEALTHCHECK --interval=3s --retries=30 --start-period=1m CMD ["/etc/kafka/docker/health-check"]
