//! Logins as Kafka users configure them: JAAS syntax and files, config providers, and secrets in
//! messages.

use milena::client::Client;
use milena::model::ErrorCode;

use crate::binary::Server;
use crate::workspace::{Outcome, Workspace};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const BROKER: &str = "listeners=SASL_PLAINTEXT://127.0.0.1:0
    security.inter.broker.protocol=SASL_PLAINTEXT
    sasl.enabled.mechanisms=PLAIN
    sasl.mechanism.inter.broker.protocol=PLAIN
";
const USERS: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
const PROVIDERS: &str = "config.providers=file,dir,env
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
";
const JAAS_OPTION: &str = "KAFKA_OPTS=-Djava.security.auth.login.config=jaas.conf";

fn start(workspace: &Workspace, more: &str) -> Server {
    workspace.write("broker.properties", format!("{BROKER}{more}"));
    workspace.start("broker.properties")
}

fn login(user: &str, password: &str) -> String {
    format!("sasl.jaas.config={PLAIN} username=\"{user}\" password=\"{password}\";\n")
}

fn client(workspace: &Workspace, server: &Server, settings: &str, command: &str) -> Outcome {
    let address = server.address("SASL_PLAINTEXT");
    let common = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN";
    let file = format!("bootstrap.servers={address}\n{common}\n{settings}");
    workspace.write("client.properties", file);
    workspace.run(&format!("{command} --command-config client.properties"))
}

#[test]
fn single_quotes_and_comments_are_not_part_of_a_login() {
    let workspace = Workspace::new();
    let users = format!("{USERS}={PLAIN} user_alice=\"a\" /* two */ user_bob='b'; // end");
    let server = start(&workspace, &users);
    let single = format!("sasl.jaas.config={PLAIN} username='alice' password='a';");
    client(&workspace, &server, &single, "topics").expect(0, &[]);
    client(&workspace, &server, &login("bob", "b"), "topics").expect(0, &[]);
    client(&workspace, &server, &login("bob", "'b'"), "topics").expect(1, &[]);
}

#[test]
fn brokers_and_commands_read_the_jaas_file_of_kafka_opts() {
    let mut workspace = Workspace::new();
    workspace.set(JAAS_OPTION);
    workspace.write("broker.properties", BROKER);
    workspace
        .run("config check broker.properties")
        .expect(1, &["cannot use jaas.conf"]);
    workspace.run("config check").expect(0, &[]);
    let client_section = format!("KafkaClient {{ {PLAIN} username=alice password=\"a$\"; }};");
    let general = format!("KafkaServer {{\r\n{PLAIN}\r\n user_alice=\"a$\"; // more\r\n}};\r\n");
    workspace.write("jaas.conf", format!("\u{feff}{general}{client_section}"));
    let server = start(&workspace, "");
    client(&workspace, &server, "", "topics").expect(0, &[]);
    client(&workspace, &server, &login("alice", "other"), "topics").expect(1, &[]);
    server.stop();

    let own = format!("sasl_plaintext.KafkaServer {{ {PLAIN} user_bob=b; }};");
    workspace.write("jaas.conf", format!("{general}{own}{client_section}"));
    let server = start(&workspace, "");
    client(&workspace, &server, "", "topics").expect(1, &["authentication failed"]);
    client(&workspace, &server, &login("bob", "b"), "topics").expect(0, &[]);
    server.stop();

    let server = start(&workspace, &format!("{USERS}={PLAIN} user_carl=c;"));
    client(&workspace, &server, &login("bob", "b"), "topics").expect(1, &[]);
    client(&workspace, &server, &login("carl", "c"), "topics").expect(0, &[]);
}

#[test]
fn client_users_of_a_shared_jaas_section_cannot_log_in_as_nodes() {
    let mut workspace = Workspace::new();
    workspace.set(JAAS_OPTION);
    let users = "username=node password=n user_node=n user_admin=s user_alice=a";
    workspace.write("jaas.conf", format!("KafkaServer {{ {PLAIN} {users}; }};"));
    let port = milena::net::ReservedPort::on_loopback().expect("a port");
    let controller = port.address();
    let server = start(
        &workspace,
        &format!(
            "listeners=SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}
            listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
            sasl.mechanism.controller.protocol=PLAIN
            authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
            super.users=User:admin"
        ),
    );
    client(&workspace, &server, &login("alice", "a"), "topics").expect(0, &[]);
    let at_controller = format!("topics --bootstrap-server {controller}");
    let connect =
        |user, password| client(&workspace, &server, &login(user, password), &at_controller);
    connect("alice", "a").expect(1, &["authentication failed"]);
    connect("node", "n").without("authentication failed");
    connect("admin", "s").without("authentication failed");
}

#[test]
fn config_providers_supply_passwords_to_brokers_and_commands() {
    let mut workspace = Workspace::new();
    workspace.set("PW=hunter2");
    workspace.write("passwords.properties", "alice=hunter2\n");
    workspace.write("secrets/alice", "hunter2\n");
    let users = format!("{PROVIDERS}{USERS}={PLAIN} user_alice=\"${{env:PW}}\";");
    let server = start(&workspace, &users);
    for password in [
        "hunter2",
        "${file:passwords.properties:alice}",
        "${dir:secrets:alice}",
        "${env:PW}",
    ] {
        let settings = format!("{PROVIDERS}{}", login("alice", password));
        client(&workspace, &server, &settings, "topics")
            .expect(0, &[])
            .without("warning");
    }
    client(&workspace, &server, &login("alice", "${env:PW}"), "topics")
        .expect(1, &["config.providers does not list"]);
    let alter =
        "configs --alter --broker 1 --add-config listener.name.a.ssl.key.password=${env:PW}";
    client(&workspace, &server, &login("alice", "hunter2"), alter)
        .expect(1, &["refers to a config provider"]);
    let log = server.stop();
    assert!(
        !log.contains("hunter2") && !log.contains("config.providers.env"),
        "{log}"
    );
}

#[test]
fn a_broker_rejects_a_reference_that_nothing_resolves() {
    let mut workspace = Workspace::new();
    workspace.set("PW=hunter2");
    let check = |settings: String| {
        workspace.write("broker.properties", settings);
        workspace
            .run("config check broker.properties")
            .without("hunter2")
    };
    check(format!("{BROKER}{USERS}={PLAIN} user_a=\"${{env:PW}}\";"))
        .expect(1, &["line 5", "config.providers does not list"]);
    check(format!("{PROVIDERS}ssl.key.password=${{env:OTHER}}")).expect(1, &["is not set"]);
    check(format!("{PROVIDERS}num.partitions=${{env:PW}}")).expect(1, &["invalid value"]);
    check("config.providers=vault".to_owned()).expect(1, &["config.providers.vault.class"]);
    check("ssl.key.password=${PW}".to_owned()).expect(0, &["is not expanded"]);
}

#[test]
fn a_wrong_password_fails_without_retries() {
    let workspace = Workspace::new();
    let server = start(&workspace, &format!("{USERS}={PLAIN} user_alice=a;"));
    client(&workspace, &server, &login("alice", "hunter2"), "topics")
        .expect(1, &["authentication failed for alice"])
        .without("hunter2");

    // With these timeouts, a client that retried would exceed the timeout of the test.
    let client = Client::with(&[
        (
            "bootstrap.servers",
            &server.address("SASL_PLAINTEXT").to_string(),
        ),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        (
            "sasl.jaas.config",
            &format!("{PLAIN} username=alice password=b;"),
        ),
        ("default.api.timeout.ms", "3600000"),
        ("max.block.ms", "3600000"),
    ])
    .expect("valid");
    let errors = async {
        let admin = client.admin().expect("valid");
        let producer = client.producer(&[]).expect("valid");
        [
            admin.describe_cluster(false).await.err(),
            producer.send("t", "value").await.err(),
        ]
    };
    let errors = actix_rt::System::new()
        .block_on(async { tokio::time::timeout(crate::binary::TIMEOUT, errors).await });
    for error in errors.expect("no retries") {
        let code = error.and_then(|error| error.code());
        assert_eq!(code, Some(ErrorCode::SaslAuthenticationFailed));
    }
}

#[test]
fn a_pasted_private_key_is_one_error_and_is_never_shown() {
    let workspace = Workspace::new();
    let key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
    workspace.write("a.properties", format!("node.id=1\nssl.keystore.key={key}"));
    workspace.write(
        "b.properties",
        format!("broker.rack={}", key.replace('\n', "\\\n")),
    );
    for (command, expected) in [
        ("config check a.properties", "backslash"),
        ("topics --command-config a.properties", "backslash"),
        ("config check b.properties", "contains a private key"),
    ] {
        let outcome = workspace.run(command).expect(1, &[expected]);
        assert_eq!(outcome.stderr.lines().count(), 1, "{outcome:?}");
        key.lines().fold(outcome, Outcome::without);
    }
}

#[test]
fn ignored_settings_cause_warnings_without_secrets() {
    let workspace = Workspace::new();
    let stray = "hunter2\nhunter2.dots\nuser_hunter2=\"x\"\nMIIEhunter2Q==\nmetric.reporters=com.example.Reporter\n";
    let assignors = "group.consumer.assignors=com.example.Mine,org.apache.kafka.coordinator.group.assignor.RangeAssignor";
    workspace.write("a.properties", format!("{stray}{assignors}"));
    let common = [
        "names com.example.Reporter, which is ignored",
        "may be a secret",
    ];
    workspace
        .run("config check a.properties")
        .expect(0, &common)
        .expect(
            0,
            &[
                "line 3: an unknown key",
                "names com.example.Mine",
                "assignors = range (",
            ],
        )
        .without("hunter2");
    workspace
        .run("--override hunter2")
        .expect(1, &[])
        .without("hunter2");

    let server = start(&workspace, &format!("{USERS}={PLAIN} user_alice=a;"));
    let valid = format!(
        "{}linger.ms=1\nssl.truststore.type=PEM\n",
        login("alice", "a")
    );
    client(&workspace, &server, &valid, "topics").without("warning");
    client(
        &workspace,
        &server,
        &format!("{valid}{stray}request.timout.ms=1"),
        "topics",
    )
    .expect(0, &common)
    .expect(0, &["did you mean request.timeout.ms?"])
    .without("hunter2");
    for command in [
        "topics --command-property hunter2",
        "configs --alter --broker 1 --add-config ssl.key.password=a,hunter2",
    ] {
        client(&workspace, &server, &valid, command)
            .expect(1, &["key=value"])
            .without("hunter2");
    }
}
