//! Tests valid configurations and the error messages for invalid ones.

use std::path::PathBuf;

use expect_test::{Expect, expect};

use super::*;
use crate::variables::variables;
use crate::{Address, Listener, SecurityProtocol};
use milena_metadata::config_check::check_value;
use milena_security::Principal;

/// The settings of Kafka 4.4's KRaft quick-start file.
const KAFKA_QUICK_START: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,\\
    SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=1
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

fn load(text: &str) -> Result<ServerConfig, ConfigError> {
    ServerConfig::load(Sources {
        file: Some(("server.properties", text.as_bytes())),
        overrides: &[],
        host_name: "box.example.org",
    })
}

fn notices(config: &ServerConfig) -> String {
    let lines = config.notices.iter().map(|notice| match notice {
        Notice::Told(text) => format!("info: {text}\n"),
        Notice::Warned(text) => format!("warning: {text}\n"),
    });
    lines.collect()
}

/// Loads each text and compares the error messages, one per line, with `expected`.
#[track_caller]
fn assert_rejected(texts: &[&str], expected: Expect) {
    let messages: String = texts
        .iter()
        .map(|text| match load(text) {
            Ok(_) => format!("accepted: {text}\n"),
            Err(error) => format!("{error}\n"),
        })
        .collect();
    expected.assert_eq(&messages);
}

#[test]
fn empty_configuration_is_a_broker_on_loopback() {
    let config = ServerConfig::of(&[]).unwrap();
    assert_eq!(config.node.id, BrokerId(1));
    assert_eq!(config.listeners.open.len(), 1);
    assert_eq!(
        config.listeners.open[0].to_string(),
        "PLAINTEXT://127.0.0.1:9092"
    );
    assert_eq!(config.listeners.inter_broker, "PLAINTEXT");
    assert_eq!(
        config.log_dirs.directories,
        [PathBuf::from("./milena-data")]
    );
    assert_eq!(config.log_dirs.metadata, PathBuf::from("./milena-data"));
    assert_eq!(config.notices, []);
}

#[test]
fn kafkas_quick_start_file_is_accepted() {
    let config = load(KAFKA_QUICK_START).unwrap();
    assert_eq!(config.listeners.open.len(), 1);
    assert_eq!(config.listeners.controller.len(), 1);
    assert_eq!(
        config.listeners.open[0].advertised.to_string(),
        "localhost:9092"
    );
    expect![[r#"
        info: listener PLAINTEXT://:9092 binds all interfaces and is advertised as localhost:9092; set advertised.listeners if clients cannot reach that address
    "#]]
    .assert_eq(&notices(&config));
}

#[test]
fn shipped_file_has_only_defaults_and_no_notices() {
    let text = include_str!("../../../config/server.properties");
    let config = load(text).unwrap();
    assert_eq!(notices(&config), "");
    let bare = ServerConfig::of(&[]).unwrap();
    let lines = |config: &ServerConfig| -> Vec<String> {
        let lines = config.values.listing();
        lines
            .filter(|line| !line.starts_with("log.retention.ms"))
            .collect()
    };
    assert_eq!(lines(&config), lines(&bare));
}

#[test]
fn overrides_and_later_lines_take_precedence() {
    let overrides = [("num.partitions".to_owned(), "7".to_owned())];
    let config = ServerConfig::load(Sources {
        file: Some(("a.properties", b"num.partitions=3\nnode.id=4\nnode.id=5\n")),
        overrides: &overrides,
        host_name: "box",
    })
    .unwrap();
    assert_eq!((config.topics.partitions, config.node.id), (7, BrokerId(5)));
    expect![[r#"
        warning: a.properties, line 3: node.id is set again; this value overrides the one from a.properties, line 2
    "#]]
    .assert_eq(&notices(&config));
}

#[test]
fn empty_host_is_advertised_as_the_host_name() {
    let config = load("listeners=PLAINTEXT://:0").unwrap();
    let actual = Address {
        host: "box.example.org".to_owned(),
        port: 0,
    };
    assert_eq!(config.listeners.open[0].advertised, actual);
}

#[test]
fn listeners_have_any_names_and_their_own_advertised_addresses() {
    let config = load(
        "listeners=inside://10.0.0.1:9092,OUTSIDE://[::1]:9092\n\
         advertised.listeners=OUTSIDE://[2001:db8::1]:19092\n\
         listener.security.protocol.map=INSIDE:PLAINTEXT,outside:plaintext\n\
         inter.broker.listener.name=INSIDE",
    )
    .unwrap();
    let actual: Vec<String> = config
        .listeners
        .open
        .iter()
        .map(|listener| format!("{} {}", listener.name, listener.advertised))
        .collect();
    assert_eq!(
        actual,
        ["INSIDE 10.0.0.1:9092", "OUTSIDE [2001:db8::1]:19092"]
    );
    assert_eq!(
        config.listeners.open[1].protocol,
        SecurityProtocol::Plaintext
    );
}

#[test]
fn typical_compose_listeners_are_accepted() {
    let config = load(
        "controller.listener.names=CONTROLLER\n\
         listeners=DOCKER://0.0.0.0:9094,CONTROLLER://0.0.0.0:9093,LOCAL://0.0.0.0:9092\n\
         advertised.listeners=LOCAL://localhost:9092,DOCKER://kafka:9094\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,DOCKER:PLAINTEXT,LOCAL:PLAINTEXT\n\
         inter.broker.listener.name=DOCKER",
    )
    .unwrap();
    let actual = |listener: &Listener| format!("{} {}", listener.name, listener.advertised);
    let open: Vec<String> = config.listeners.open.iter().map(actual).collect();
    assert_eq!(open, ["DOCKER kafka:9094", "LOCAL localhost:9092"]);
    let controller = &config.listeners.controller[0].advertised;
    assert_eq!(controller.to_string(), "box.example.org:9093");
}

#[test]
fn listener_named_controller_is_the_default_controller_listener() {
    let listeners = "listeners=A://:9092,CONTROLLER://:9093\n\
                     listener.security.protocol.map=A:PLAINTEXT,CONTROLLER:PLAINTEXT\n";
    let open = |text: &str| -> Vec<String> {
        let config = load(&format!("{listeners}{text}")).unwrap();
        config
            .listeners
            .open
            .into_iter()
            .map(|listener| listener.name)
            .collect()
    };
    assert_eq!(open(""), ["A"]);
    assert_eq!(open("controller.listener.names=A"), ["CONTROLLER"]);
}

#[test]
fn unadvertised_listener_is_opened_with_a_warning() {
    let text = "listeners=PLAINTEXT://0.0.0.0:9092,INSIDE://0.0.0.0:9094\n\
                listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT\n";
    let config = load(&format!("{text}advertised.listeners=INSIDE://a:9094")).unwrap();
    let actual: Vec<bool> = config
        .listeners
        .open
        .iter()
        .map(Listener::is_advertised)
        .collect();
    assert_eq!(
        (actual, config.listeners.inter_broker.as_str()),
        (vec![false, true], "INSIDE")
    );
    expect![[r#"
        warning: listener PLAINTEXT://0.0.0.0:9092 is not in advertised.listeners, so its clients receive no broker address; advertise it, or remove it from listeners
    "#]]
    .assert_eq(&notices(&config));
}

#[test]
fn wildcard_hosts_advertise_the_host_name_except_0_0_0_0() {
    for every in [
        "listeners=PLAINTEXT://:9092",
        "listeners=PLAINTEXT://[::]:9092",
    ] {
        let config = load(every).unwrap();
        let actual = config.listeners.open[0].advertised.to_string();
        assert_eq!(actual, "box.example.org:9092", "{every}");
    }
    assert!(load("listeners=PLAINTEXT://0.0.0.0:9092").is_err());
}

#[test]
fn unknown_keys_cause_warnings_with_suggestions() {
    let config = load(
        "log.dris=/x\nzookeeper.connect=a:2181\nmy.own=1\nlistener.name.a.max.connections.per.ip=1\n",
    )
    .unwrap();
    expect![[r#"
        warning: server.properties, line 1: unknown key log.dris is ignored; did you mean log.dirs?
        warning: server.properties, line 2: zookeeper.connect is ignored: Kafka 4 and Milena do not use ZooKeeper
        warning: server.properties, line 3: unknown key my.own is ignored; config/reference.md lists all keys
        warning: server.properties, line 4: listener.name.a.max.connections.per.ip is ignored: only ssl.*, sasl.*, milena.oauth.*, connections.max.reauth.ms, max.connections and max.connection.creation.rate can be set for one listener; set others without the prefix
    "#]]
    .assert_eq(&notices(&config));
}

#[test]
fn aliases_apply_by_precedence_and_are_converted() {
    let retention = |text: &str| load(text).unwrap().values.text("log.retention.ms").unwrap();
    assert_eq!(retention(""), "604800000");
    assert_eq!(retention("log.retention.hours=1"), "3600000");
    assert_eq!(
        retention("log.retention.hours=1\nlog.retention.minutes=2"),
        "120000"
    );
    assert_eq!(
        retention("log.retention.minutes=2\nlog.retention.ms=3"),
        "3"
    );
    assert_eq!(retention("log.retention.hours=-1"), "-1");
}

#[test]
fn retention_check_uses_the_shorter_of_both_intervals() {
    let interval = |text: &str| load(text).unwrap().upkeep.retention_check_interval_ms;
    assert_eq!(interval(""), 300_000);
    assert_eq!(interval("producer.id.expiration.check.interval.ms=5"), 5);
    assert_eq!(interval("log.retention.check.interval.ms=7"), 7);
}

#[test]
fn log_dir_and_broker_id_are_older_names() {
    let config = load("log.dir=/old\nbroker.id=9").unwrap();
    assert_eq!(config.log_dirs.directories, [PathBuf::from("/old")]);
    assert_eq!(config.node.id, BrokerId(9));
    assert_eq!(
        config.values.explicit().get("node.id").map(String::as_str),
        Some("9")
    );
}

#[test]
fn partitions_are_spread_over_several_directories() {
    let config = load("log.dirs=/a, /b,/a/\nmetadata.log.dir=/m").unwrap();
    assert_eq!(
        config.log_dirs.directories,
        [PathBuf::from("/a"), PathBuf::from("/b")]
    );
    assert_eq!(config.log_dirs.metadata, PathBuf::from("/m"));
}

#[test]
fn secrets_are_hidden_in_listings() {
    let config = load("ssl.keystore.password=hunter2").unwrap();
    let listing: Vec<String> = config.values.listing().collect();
    assert!(listing.contains(&"ssl.keystore.password = [hidden]".to_owned()));
    assert!(listing.contains(&"ssl.key.password = null".to_owned()));
    assert!(!listing.concat().contains("hunter2"));
}

#[test]
fn limits_per_address_are_read() {
    let config =
        load("max.connections.per.ip.overrides=127.0.0.1:200,[::ffff:10.0.0.1]:3,::1:4").unwrap();
    let text = format!("{:?}", config.limits.connections_per_ip_overrides);
    assert_eq!(text, "{10.0.0.1: 3, 127.0.0.1: 200, ::1: 4}");
}

#[test]
fn no_limit_is_written_as_minus_one() {
    let config = load("queued.max.request.bytes=-1\nconnections.max.idle.ms=-1").unwrap();
    assert_eq!(config.limits.queued_request_bytes_max, None);
    assert_eq!(config.limits.connection_idle_ms_max, None);
}

#[test]
fn request_memory_default_grows_to_fit_the_largest_request() {
    let all = |text: &str| load(text).unwrap().limits.queued_request_bytes_max;
    assert_eq!(all(""), Some(256 << 20));
    assert_eq!(
        all("socket.request.max.bytes=1000000000"),
        Some(1_000_000_000)
    );
    // No limit, as in Kafka.
    assert_eq!(all("queued.max.request.bytes=0"), None);
    let both = "socket.request.max.bytes=1000\nqueued.max.request.bytes=";
    assert_eq!(all(&format!("{both}1000")), Some(1000));
    assert!(load(&format!("{both}999")).is_err());
}

#[test]
fn stray_quotes_comments_and_invisible_characters_cause_warnings() {
    let config = load(
        "num.partitions\u{a0}=3\nlog.dirs=\"/data\"\nbroker.rack=a # left\nmetadata.log.dir=/m\u{9e}\n",
    )
    .unwrap();
    assert_eq!(config.topics.partitions, 3);
    expect![[r#"
        warning: server.properties, line 1: num.partitions\u{a0} is read as num.partitions; remove the invisible character
        warning: server.properties, line 2: log.dirs is used exactly as written; the quotes are part of the value, so remove them
        warning: server.properties, line 3: broker.rack is used exactly as written; a trailing comment is part of the value, so move it to its own line
        warning: server.properties, line 4: metadata.log.dir is used exactly as written; the value contains an invisible character, so retype it and save the file as UTF-8
    "#]].assert_eq(&notices(&config));
}

#[test]
fn precedence_is_file_then_variables_then_overrides() {
    let set = |name: &str, value: &str| (format!("KAFKA_{name}"), value.to_owned());
    let given = variables([
        set("NODE_ID", "2"),
        set("NUM_PARTITIONS", "3"),
        set("ADVERTISED_LISTENERS", "PLAINTEXT://localhost:9092"),
        set("HEAP_OPTS", "-Xmx1g"),
        set("LOG_DRIS", "/x"),
    ]);
    let overrides = [("num.partitions".to_owned(), "4".to_owned())];
    let sources = Sources {
        file: Some(("a.properties", b"node.id=1\nbroker.rack=r\n")),
        overrides: &overrides,
        host_name: "box",
    };
    let config = ServerConfig::load_with_variables(sources, &given).unwrap();
    assert_eq!((config.node.id, config.topics.partitions), (BrokerId(2), 4));
    assert_eq!(config.node.rack.as_deref(), Some("r"));
    // As in container images, the advertised port is bound on all interfaces.
    assert_eq!(config.listeners.open[0].bind.to_string(), "0.0.0.0:9092");
    expect![[r#"
        warning: KAFKA_LOG_DRIS: unknown key log.dris is ignored; did you mean log.dirs?
        info: listener PLAINTEXT://0.0.0.0:9092 binds all interfaces and is advertised as localhost:9092; set advertised.listeners if clients cannot reach that address
    "#]].assert_eq(&notices(&config));
    let wrong = variables([set("NUM_PARTITIONS", "many")]);
    let actual = ServerConfig::load_with_variables(Sources::default(), &wrong).unwrap_err();
    assert_eq!(
        actual.to_string(),
        "KAFKA_NUM_PARTITIONS: Invalid value many for configuration num.partitions: Not a number of type INT"
    );
}

#[test]
fn invalid_values_are_rejected_with_key_value_and_remedy() {
    assert_rejected(
        &[
            "num.partitions=0",
            "node.id=-1",
            "broker.id=-7",
            "message.max.bytes=1MB",
            "auto.create.topics.enable=yes",
            "compression.type=brotli",
            "log.cleanup.policy=delete,erase",
            "log.dirs= , ",
            "a=\\u12",
        ],
        expect![[r#"
            server.properties, line 1: Invalid value 0 for configuration num.partitions: Value must be at least 1
            server.properties, line 1: Invalid value -1 for configuration node.id: Value must be at least 0
            broker.id=-7 is negative; set node.id to 0 or more
            server.properties, line 1: Invalid value 1MB for configuration message.max.bytes: Not a number of type INT
            server.properties, line 1: Invalid value yes for configuration auto.create.topics.enable: Expected value to be either true or false
            server.properties, line 1: Invalid value brotli for configuration compression.type: String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer
            server.properties, line 1: Invalid value erase for configuration log.cleanup.policy: String must be one of: compact, delete
            server.properties, line 1: Invalid value [] for configuration log.dirs: List must not be empty
            server.properties, line 1: \u must be followed by four hexadecimal digits; write a backslash as \\
        "#]],
    );
}

#[test]
fn per_listener_tls_settings_are_applied_and_validated() {
    let listeners = "listeners=PLAINTEXT://:9092,OUT://:9093\n\
                     listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUT:SSL\n";
    let own = "ssl.client.auth=required\nlistener.name.out.ssl.client.auth=requested\n";
    let config = load(&format!("{listeners}{own}")).unwrap();
    let settings = |changed| format!("{:?}", config.tls_settings("OUT", changed).unwrap());
    assert!(settings(None).contains("Requested"));
    let changed = [("listener.name.out.ssl.client.auth", "none")];
    let changed = changed.map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert!(settings(Some(&changed.into())).contains("client_auth: None"));
    let wrong = "listener.name.out.ssl.enabled.protocols=SSLv3";
    let error = load(&format!("{listeners}{wrong}"))
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("listener OUT: ssl.enabled.protocols contains SSLv3"),
        "{error}"
    );
}

#[test]
fn unsupported_features_are_rejected() {
    assert_rejected(
        &[
            "authorizer.class.name=com.example.Authorizer",
            "rsm.config.encryption.enabled=true",
            "replica.selector.class=com.example.Selector",
        ],
        expect![[r#"
            authorizer.class.name=com.example.Authorizer is not a supported authorizer; set it to org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove it to disable authorization
            server.properties, line 1: Invalid value true for configuration rsm.config.encryption.enabled: Client-side encryption is not supported; enable encryption on the bucket.
            server.properties, line 1: Invalid value com.example.Selector for configuration replica.selector.class: String must be one of: , org.apache.kafka.common.replica.RackAwareReplicaSelector
        "#]],
    );
}

const THREE_VOTERS: &str = "controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093\n\
                            listeners=PLAINTEXT://a:9092,CONTROLLER://a:9093\n";

#[test]
fn several_voters_enable_kafkas_replication_defaults() {
    let factor = |text: &str| {
        let config = load(text).unwrap();
        assert_eq!(notices(&config), "");
        let factor = config.values.text("offsets.topic.replication.factor");
        (config.quorum_nodes().unwrap().voters.len(), factor.unwrap())
    };
    assert_eq!(factor(THREE_VOTERS), (3, "3".to_owned()));
    let chosen = format!("{THREE_VOTERS}offsets.topic.replication.factor=1");
    assert_eq!(factor(&chosen), (3, "1".to_owned()));
    assert_eq!(factor("node.id=1"), (0, "1".to_owned()));
}

#[test]
fn single_node_stays_single_with_another_advertised_name() {
    let advertised = "advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093";
    for instead in [
        "advertised.listeners=PLAINTEXT://192.168.1.5:9092,CONTROLLER://192.168.1.5:9093",
        "advertised.listeners=PLAINTEXT://192.168.1.5:9092",
    ] {
        let text = KAFKA_QUICK_START
            .replace(advertised, instead)
            .replace("offsets.topic.replication.factor=1\n", "");
        let config = load(&text).unwrap();
        assert!(config.quorum_nodes().unwrap().names_only_itself());
        let replicas = config.values.text("offsets.topic.replication.factor");
        assert_eq!(replicas.as_deref(), Some("1"), "{instead}");
    }
}

#[test]
fn impossible_quorum_settings_are_rejected() {
    assert_rejected(
        &[
            "controller.quorum.voters=1@a:9093,2@b:9093",
            "node.id=4\ncontroller.quorum.voters=1@a:9093,2@b:9093",
            "controller.quorum.voters=1@a:9093,1@b:9093",
            "controller.quorum.bootstrap.servers=a:9093,b:9093",
            "controller.quorum.bootstrap.servers=a",
            "process.roles=",
            "process.roles=broker",
            "process.roles=broker\ncontroller.quorum.voters=1@a:9093",
            "process.roles=controller",
            "process.roles=controller\nlisteners=PLAINTEXT://a:9092,CONTROLLER://a:9093",
        ],
        expect![[r#"
            controller.quorum.voters lists this node at a:9093, but it has no controller listener; add CONTROLLER://a:9093 to listeners
            controller.quorum.voters does not name this node, node.id=4; add 4@HOST:PORT to it on every node, or set process.roles=broker
            controller.quorum.voters names node 1 twice, at a:9093 as well; give each voter its own node.id
            listeners=PLAINTEXT://127.0.0.1:9092 has no controller listener for other nodes to connect to; add CONTROLLER://HOST:9093 to it
            controller.quorum.bootstrap.servers contains a, which is not host:port; correct or remove it
            process.roles is empty; remove it, or set process.roles=broker,controller
            process.roles=broker requires a controller; set controller.quorum.bootstrap.servers=HOST:PORT, or set process.roles=broker,controller
            controller.quorum.voters names this node, node.id=1, but process.roles=broker cannot vote; remove it from the voters, or add controller to process.roles
            process.roles=controller serves no clients; replace PLAINTEXT://127.0.0.1:9092 in listeners with CONTROLLER://HOST:9093
            process.roles=controller serves no clients; remove PLAINTEXT://a:9092 from listeners
        "#]],
    );
}

#[test]
fn a_node_may_have_one_role() {
    let broker = "process.roles=broker\ncontroller.quorum.bootstrap.servers=a:9093\n\
                  controller.listener.names=CONTROLLER";
    let controller = "process.roles=controller\nlisteners=CONTROLLER://a:9093";
    for (text, listeners, factor) in [(broker, 1, "3"), (controller, 0, "1")] {
        let config = load(text).unwrap();
        assert_eq!(config.listeners.open.len(), listeners);
        let replicas = config.values.text("offsets.topic.replication.factor");
        assert_eq!(replicas.as_deref(), Some(factor));
    }
}

#[test]
fn shipped_three_broker_files_form_one_cluster() {
    for (id, text) in [
        (1, include_str!("../../../config/broker-1.properties")),
        (2, include_str!("../../../config/broker-2.properties")),
        (3, include_str!("../../../config/broker-3.properties")),
    ] {
        let config = load(text).unwrap();
        assert_eq!(notices(&config), "");
        assert_eq!(config.node.id, BrokerId(id));
        let own = &config.quorum_nodes().unwrap().voters[&BrokerId(id)];
        assert_eq!(&config.listeners.controller[0].bind, own);
    }
}

#[test]
fn invalid_listeners_are_rejected() {
    assert_rejected(
        &[
            "listeners=PLAINTEXT",
            "listeners=PLAINTEXT://:70000",
            "listeners=PLAINTEXT://0.0.0.0:9092",
            "advertised.listeners=PLAINTEXT://[::]:9092",
            "advertised.listeners=OUTSIDE://a:9092",
            "listeners=PLAINTEXT://:9092,PLAINTEXT://:9093",
            "listeners=A://:9092,B://127.0.0.1:9092",
            "listeners=A://:9092",
            "listener.security.protocol.map=A:TLS",
            "controller.listener.names=CONTROLLER",
            "controller.listener.names=PLAINTEXT",
            "inter.broker.listener.name=INSIDE",
            "inter.broker.listener.name=PLAINTEXT\nsecurity.inter.broker.protocol=PLAINTEXT",
            "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\ninter.broker.listener.name=CONTROLLER",
        ],
        expect![[r#"
            listeners contains PLAINTEXT, which is not NAME://host:port with a port up to 65535, for example PLAINTEXT://127.0.0.1:9092; correct it
            listeners contains PLAINTEXT://:70000, which is not NAME://host:port with a port up to 65535, for example PLAINTEXT://127.0.0.1:9092; correct it
            listeners would advertise the wildcard address PLAINTEXT://0.0.0.0:9092; set advertised.listeners to an address that clients can reach
            advertised.listeners would advertise the wildcard address PLAINTEXT://[::]:9092; set advertised.listeners to an address that clients can reach
            advertised.listeners contains OUTSIDE://a:9092, but listeners has no OUTSIDE; add that listener or remove the entry
            listeners contains PLAINTEXT twice; give each listener a unique name
            listeners=A://:9092,B://127.0.0.1:9092 gives A and B the same port 9092; give each listener a different port
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL has no entry for listener A; add A:PLAINTEXT to it
            listener.security.protocol.map contains A:TLS, which is not NAME:PROTOCOL with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL; correct it
            controller.listener.names=CONTROLLER names no listener of listeners=PLAINTEXT://127.0.0.1:9092; add CONTROLLER://:9093 to listeners or remove the name
            listeners=PLAINTEXT://127.0.0.1:9092 contains controller listeners only; add one for clients, for example PLAINTEXT://127.0.0.1:9092
            inter.broker.listener.name=INSIDE names no listener of listeners=PLAINTEXT://127.0.0.1:9092; choose one of them
            inter.broker.listener.name=PLAINTEXT and security.inter.broker.protocol=PLAINTEXT are both set; remove one of them
            inter.broker.listener.name=CONTROLLER is a controller listener; choose a broker listener
        "#]],
    );
}

#[test]
fn conflicting_values_are_rejected() {
    assert_rejected(
        &[
            "node.id=1\nbroker.id=2",
            "queued.max.request.bytes=1000",
            "num.partitions=3 # three",
            "num.partitions=\"3\"",
            "max.connections.per.ip=0",
            "max.connections.per.ip.overrides=somewhere:5",
            "log.retention.minutes=0",
            "connections.max.idle.ms=50",
            "group.consumer.session.timeout.ms=70000",
            "controller.quorum.voters=one",
        ],
        expect![[r#"
            node.id=1 and broker.id=2 must be equal; remove broker.id
            socket.request.max.bytes=104857600 is above queued.max.request.bytes=1000; lower the first or raise the second
            server.properties, line 1: Invalid value 3 # three for configuration num.partitions: Not a number of type INT; a trailing comment is part of the value, so move it to its own line
            server.properties, line 1: Invalid value "3" for configuration num.partitions: Not a number of type INT; the quotes are part of the value, so remove them
            max.connections.per.ip=0 rejects all connections; raise it, or list addresses in max.connections.per.ip.overrides
            max.connections.per.ip.overrides holds somewhere:5, which is not address:count, for example 127.0.0.1:200; correct it
            log.retention.ms=0 would keep nothing; set -1 for unlimited retention, or at least 1
            connection.failed.authentication.delay.ms=100 is not below connections.max.idle.ms=50; lower the first or raise the second
            group.consumer.session.timeout.ms=70000 is above group.consumer.max.session.timeout.ms=60000; lower the first or raise the second
            controller.quorum.voters contains one, which is not id@host:port; correct or remove it
        "#]],
    );
}

#[test]
fn every_key_has_a_valid_default_and_a_description() {
    for table in [
        keys::broker_table(),
        keys::dynamic_only_table(),
        keys::topic_table(),
        keys::group_table(),
        keys::client_metrics_table(),
    ] {
        for key in table.iter() {
            if let Some(default) = key.default {
                assert_eq!(check_value(key, default), Ok(()), "{}", key.name);
            }
            assert!(
                key.documentation.ends_with('.'),
                "{} has no description",
                key.name
            );
        }
    }
}

#[test]
fn synonyms_and_aliases_name_keys_that_exist_with_the_same_bounds() {
    let brokers = keys::broker_table();
    let others = [keys::topic_table(), keys::group_table()];
    for key in others.iter().flat_map(|table| table.iter()) {
        let Some(synonym) = key.broker_synonym else {
            continue;
        };
        let broker = brokers.get(synonym).expect(synonym);
        if key.name == "streams.assignor.name" {
            // Its synonym is a list, of which it selects one entry.
            continue;
        }
        assert_eq!(broker.config_type, key.config_type, "{}", key.name);
        if !key.name.starts_with("share.") {
            assert_eq!(broker.allowed, key.allowed, "{}", key.name);
        }
    }
    for alias in brokers.iter().flat_map(|key| key.aliases) {
        assert!(brokers.get(alias.0).is_some(), "{}", alias.0);
    }
}

#[test]
fn the_tables_have_as_many_keys_as_a_kafka_4_4_broker_describes() {
    // Kafka has the keys named here but does not describe them.
    let ours = |name: &str| {
        name.starts_with("milena.")
            || name.starts_with("rsm.config.")
            || name == "log.initial.task.delay.ms"
            || name == "producer.id.expiration.check.interval.ms"
            || name.starts_with("internal.")
            || name.starts_with("confluent.")
            || name == "super.users"
            || name == "allow.everyone.if.no.acl.found"
    };
    let broker = keys::broker_table()
        .iter()
        .filter(|key| !ours(key.name))
        .count();
    let counts = (
        broker,
        keys::topic_table()
            .iter()
            .filter(|key| !ours(key.name))
            .count(),
        keys::group_table()
            .iter()
            .filter(|key| !ours(key.name))
            .count(),
    );
    assert_eq!(counts, (350, 37, 21));
}

#[test]
fn booleans_are_normalized_to_lower_case() {
    let config = load("auto.create.topics.enable=FALSE").unwrap();
    assert!(!config.topics.auto_create);
    let tables = config.tables();
    let text = &tables.static_broker.load()["auto.create.topics.enable"];
    assert_eq!(text, "false");
}

#[test]
fn super_users_are_parsed() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let config = |users, class| {
        let pairs = [("authorizer.class.name", class), ("super.users", users)];
        ServerConfig::of(&pairs)
    };
    let authorizer = config(" User:a ; User:CN=b,O=c;", class)
        .unwrap()
        .authorizer
        .unwrap();
    let named = |name: &str| Principal::user(name);
    assert_eq!(authorizer.super_users, [named("a"), named("CN=b,O=c")]);
    assert!(!authorizer.allows_without_acl);
    let error = config("a", class).unwrap_err().to_string();
    assert_eq!(
        error,
        "super.users=a: \"a\" is not a valid principal; write it as User:NAME"
    );

    let open = config("User:a", "").unwrap();
    assert_eq!(open.authorizer, None);
    let actual =
        |notice: &Notice| matches!(notice, Notice::Warned(text) if text.contains("super.users"));
    assert!(open.notices.iter().any(actual), "{:?}", open.notices);
}
