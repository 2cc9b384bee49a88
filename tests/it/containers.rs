//! The container image without a container engine: the binary and the entry point, run with the
//! `ENV` of the Containerfile and the variables of typical compose files.

use std::path::Path;

use crate::binary::Server;
use crate::workspace::{MILENA, Outcome, Workspace};

/// Returns a workspace with the image's variables. Its absolute paths are made relative to the
/// workspace.
fn image(variables: &str) -> Workspace {
    let mut workspace = Workspace::new();
    let containerfile = include_str!("../../Containerfile").replace("\\\n", " ");
    for line in containerfile.lines() {
        if let Some(pairs) = line
            .strip_prefix("ENV ")
            .filter(|pairs| !pairs.starts_with("PATH"))
        {
            workspace.set(
                &pairs
                    .replace("=/", "=./")
                    .replace("properties:/", "properties:./")
                    .replace("data:/", "data:./")
                    .replace("logs:/", "logs:./")
                    .replace("config:/", "config:./"),
            );
        }
    }
    workspace.set("MILENA_SECRETS_DIR=secrets");
    workspace.set(variables);
    workspace
}

fn check(variables: &str) -> Outcome {
    image(variables).run("config check --env")
}

#[test]
fn without_settings_the_image_defaults_apply() {
    check("").expect(
        0,
        &[
            "\nlisteners = PLAINTEXT://:9092 (",
            "advertised.listeners = PLAINTEXT://localhost:9092 (",
            "log.dirs = ./var/lib/kafka/data (",
            "milena.http.listener = 0.0.0.0:9404 (",
        ],
    );
    image("").run("config check").expect(0, &[]).without("9092");
}

#[test]
fn a_mounted_file_outranks_the_image_defaults() {
    let file = "listeners=SASL_PLAINTEXT://localhost:9092,PLAINTEXT://127.0.0.1:9094
        sasl.enabled.mechanisms=SCRAM-SHA-256
        log.dir=mine";
    for (path, argument) in [
        ("named.properties", "named.properties"),
        ("mnt/shared/config/server.properties", ""),
        ("bitnami/kafka/config/server.properties", ""),
    ] {
        let mut workspace = image("");
        workspace.write(path, file);
        let command = format!("config check --env {argument}");
        workspace
            .run(&command)
            .expect(0, &["listeners = SASL_PLAINTEXT://localhost:9092,"])
            .without("advertised.listeners =")
            .without("log.dirs");
        workspace.set("KAFKA_LISTENERS=PLAINTEXT://:9092");
        workspace
            .run(&command)
            .expect(0, &["KAFKA_LISTENERS: listeners is set again"]);
    }
}

#[test]
fn a_controller_without_a_broker_is_valid() {
    check(
        "KAFKA_NODE_ID=1 KAFKA_PROCESS_ROLES=controller KAFKA_LISTENERS=CONTROLLER://:9093
        KAFKA_CONTROLLER_QUORUM_VOTERS=1@c1:9093,2@c2:9093,3@c3:9093
        KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT",
    )
    .expect(0, &[])
    .without("warning");
}

#[test]
fn advertised_listeners_alone_open_their_ports() {
    let listeners = "listeners = IN://0.0.0.0:9094,OUT://0.0.0.0:9092";
    let variables = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,OUT:PLAINTEXT
        KAFKA_INTER_BROKER_LISTENER_NAME=IN";
    let advertised = "IN://kafka:9094,OUT://localhost:9092";
    check(&format!(
        "{variables} KAFKA_ADVERTISED_LISTENERS={advertised}"
    ))
    .expect(0, &[listeners]);
    let workspace = image(variables);
    workspace.write("a.properties", format!("advertised.listeners={advertised}"));
    workspace
        .run("config check --env a.properties")
        .expect(0, &[listeners]);
}

#[test]
fn a_wildcard_listener_on_the_default_port_advertises_the_default_address() {
    let default = "advertised.listeners = PLAINTEXT://localhost:9092";
    check("KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092").expect(0, &[default]);
    check("KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9094").expect(1, &["set advertised.listeners"]);
    check("KAFKA_LISTENERS=PLAINTEXT://:9092").expect(0, &[default]);
    check("KAFKA_LISTENERS=PLAINTEXT://:9094")
        .expect(0, &[])
        .without(default);
}

#[test]
fn the_default_listener_keeps_its_port_when_another_one_is_advertised() {
    check("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:19092")
        .expect(0, &["\nlisteners = PLAINTEXT://:9092 ("]);
}

#[test]
fn empty_advertised_listeners_keep_the_default_listener() {
    check("KAFKA_ADVERTISED_LISTENERS=").expect(0, &["\nlisteners = PLAINTEXT://:9092 ("]);
}

#[test]
fn data_in_an_unused_default_directory_causes_a_warning() {
    let warning = "set KAFKA_LOG_DIRS=./var/lib/kafka/data";
    let workspace = image("");
    workspace.write("a.properties", "log.dirs=elsewhere");
    workspace.write("var/lib/kafka/data/lost+found", "");
    let elsewhere = "config check --env a.properties";
    workspace.run(elsewhere).expect(0, &[]).without(warning);
    workspace.write("var/lib/kafka/data/meta.properties", "");
    workspace.run(elsewhere).expect(0, &[warning]);
    workspace
        .run("config check --env")
        .expect(0, &[])
        .without(warning);
}

#[test]
fn bitnami_variables_outrank_the_defaults_and_plain_variables() {
    check(
        "KAFKA_CFG_NODE_ID=0 KAFKA_CFG_PROCESS_ROLES=controller,broker KAFKA_NODE_ID=5
        KAFKA_CFG_LISTENERS=CLIENT://:9092,CONTROLLER://:9093
        KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,CLIENT:PLAINTEXT
        KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093 KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
        KAFKA_CLIENT_PASSWORDS=hunter2",
    )
    .expect(0, &["listeners = CLIENT://:9092", "node.id = 0", "Bitnami"])
    .without("hunter2");
}

#[test]
fn a_directory_with_a_nodes_data_stays_the_default() {
    let workspace = image("");
    workspace.write("bitnami/kafka/data/quorum/vote", "");
    workspace
        .run("config check --env")
        .expect(0, &["log.dirs = ./bitnami/kafka/data ("]);
}

#[test]
fn a_new_broker_that_expects_peers_in_zookeeper_is_refused() {
    let single = "KAFKA_ZOOKEEPER_CONNECT=zoo:2181 KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer";
    check(single).expect(0, &["a cluster of its own"]);
    check("KAFKA_CFG_ZOOKEEPER_CONNECT=zoo:2181").expect(0, &["other containers cannot use"]);
    check("KAFKA_ZOOKEEPER_CONNECT=zoo:2181 KAFKA_CFG_BROKER_ID=102")
        .expect(1, &["KAFKA_CFG_LISTENERS="]);
    check("ZOOKEEPER_CONNECT=zoo:2181 BROKER_ID=2")
        .expect(1, &["remove ZOOKEEPER_CONNECT", "KAFKA_LISTENERS="]);
    check(&format!("{single} KAFKA_CREATE_TOPICS=a:1:2")).expect(1, &["a topic with 2 replicas"]);
    let workspace = image(&format!("{single} KAFKA_BROKER_ID=3"));
    let advice = [
        "KAFKA_CONTROLLER_QUORUM_VOTERS=1@",
        "KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER",
    ];
    workspace.run("--env").expect(1, &advice);
    assert!(!workspace.path("var").exists());
    workspace.write("var/lib/kafka/data/meta.properties", "");
    workspace.run("config check --env").expect(0, &[]);
    workspace.write("a.properties", "zookeeper.connect=zoo:2181\nbroker.id=3");
    workspace
        .run("a.properties")
        .expect(1, &["controller.quorum.voters=1@"]);
}

#[test]
fn the_address_keys_of_kafka_2_become_listeners() {
    check("KAFKA_ADVERTISED_HOST_NAME=kafka KAFKA_ADVERTISED_PORT=9094")
        .expect(
            0,
            &[
                "advertised.listeners = PLAINTEXT://kafka:9094",
                "\nlisteners = PLAINTEXT://:9092",
            ],
        )
        .without("warning");
    check("KAFKA_ADVERTISED_HOST_NAME=kafka KAFKA_LISTENERS=PLAINTEXT://:9094")
        .expect(0, &["advertised.listeners = PLAINTEXT://kafka:9094"]);
    check("HOSTNAME_COMMAND=hostname").expect(1, &["put its result in KAFKA_ADVERTISED_LISTENERS"]);
    check("KAFKA_CREATE_TOPICS=orders:many").expect(1, &["NAME:PARTITIONS:REPLICAS"]);
}

#[test]
fn the_shipped_configuration_keeps_the_memory_budget() {
    let workspace = Workspace::new();
    workspace.write(
        "a.properties",
        include_str!("../../config/server.properties"),
    );
    workspace
        .run("config check a.properties --override milena.memory.bytes=134217728")
        .expect(0, &["queued.max.request.bytes = 16777216"]);
}

#[test]
fn stores_and_passwords_come_from_the_secrets_directory() {
    let mut workspace = image(
        "KAFKA_LISTENERS=SSL://127.0.0.1:0 KAFKA_SECURITY_INTER_BROKER_PROTOCOL=SSL
        KAFKA_MILENA_HTTP_LISTENER= KAFKA_SSL_CLIENT_AUTH=required
        KAFKA_SSL_KEYSTORE_FILENAME=store KAFKA_SSL_KEYSTORE_CREDENTIALS=password
        KAFKA_SSL_KEY_CREDENTIALS=password
        KAFKA_SSL_TRUSTSTORE_FILENAME=trusted KAFKA_SSL_TRUSTSTORE_CREDENTIALS=password",
    );
    workspace.write(
        "secrets/store",
        include_bytes!("../fixtures/keystores/openssl.p12"),
    );
    workspace.write(
        "secrets/trusted",
        include_bytes!("../fixtures/keystores/trusted.jks"),
    );
    workspace.write("secrets/password", "secret\n");
    let log = workspace.start("--env").stop();
    assert!(
        log.contains("ssl.truststore.location = secrets/trusted"),
        "{log}"
    );
    workspace.set("KAFKA_SSL_KEY_CREDENTIALS=hunter2");
    workspace
        .run("config check --env")
        .expect(1, &["KAFKA_SSL_KEY_CREDENTIALS must be the name of a file"])
        .without("hunter2");
}

#[test]
fn the_entry_point_serves_testcontainers() {
    let entry_point = std::path::absolute("config/container/run").expect("a path");
    let binaries = Path::new(MILENA).parent().expect("a directory").display();
    let workspace = image(&format!(
        "PATH={binaries}:/usr/bin:/bin CLUSTER_ID=4L6g3nShT-eMCtK--X86sw KAFKA_NODE_ID=1
        KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:0,BROKER://127.0.0.1:0 KAFKA_MILENA_HTTP_LISTENER=
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT
        KAFKA_INTER_BROKER_LISTENER_NAME=BROKER KAFKA_LOG_FLUSH_INTERVAL_MESSAGES={}",
        i64::MAX
    ));
    // Testcontainers passes a shell command, which later calls the entry point without arguments.
    let mut command = workspace.command(&entry_point, "sh -c");
    command.arg("exec \"$0\"").arg(&entry_point);
    let log = Server::from_command(command).stop();
    assert!(
        log.contains("Transitioning from RECOVERY to RUNNING"),
        "{log}"
    );
    assert!(log.contains("Kafka Server started"), "{log}");
    Outcome::of(&mut workspace.command(entry_point, "--override num.partitions=many"))
        .expect(1, &["Invalid value many"]);
}
