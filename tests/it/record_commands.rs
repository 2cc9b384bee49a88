//! Tests of the bounds and formats of `consume`, the inputs of `produce`, and profiles.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use milena::client::{Client, ProducerRecord};
use milena::testing::TestBroker;
use rustix::process::Signal;

use crate::binary::{Server, signal, wait_until};
use crate::commands::Cluster;
use crate::workspace::{MILENA, Outcome, Workspace};

fn spawn(variables: &[(&str, &str)], line: &str) -> Child {
    Command::new(MILENA)
        .args(line.split(' '))
        .envs(variables.iter().copied())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("run the command")
}

fn spawn_on(broker: &TestBroker, line: &str) -> Child {
    spawn(
        &[("MILENA_BOOTSTRAP_SERVER", broker.bootstrap_servers())],
        line,
    )
}

/// Waits for a command with little output, which must not hang.
fn finish(mut child: Child) -> Output {
    wait_until("the command ends", || child.try_wait().expect("a child"));
    child.wait_with_output().expect("read the output")
}

/// Runs a command with these environment variables and this standard input.
fn run(variables: &[(&str, &str)], line: &str, input: &[u8]) -> Output {
    let mut child = spawn(variables, line);
    // A command that fails may exit without reading.
    let _ = child.stdin.take().expect("piped").write_all(input);
    child.wait_with_output().expect("wait for the command")
}

fn succeed(output: Output) -> Vec<u8> {
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

fn error(output: &Output) -> String {
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn on(broker: &TestBroker, line: &str, input: &[u8]) -> Output {
    run(
        &[("MILENA_BOOTSTRAP_SERVER", broker.bootstrap_servers())],
        line,
        input,
    )
}

fn text(broker: &TestBroker, line: &str) -> String {
    String::from_utf8(succeed(on(broker, line, b""))).expect("text")
}

const LETTERS: &str = r#"{"headers":[["from",{"base64":"/w=="}],["from",null]],"key":{"base64":"gAA="},"offset":0,"partition":0,"timestamp":1700000001000,"topic":"letters","value":"a\nb"}
{"headers":[],"key":"","offset":1,"partition":0,"timestamp":1700000004000,"topic":"letters","value":null}
{"headers":[],"key":null,"offset":0,"partition":1,"timestamp":1700000002000,"topic":"letters","value":"c"}
{"headers":[],"key":"k","offset":1,"partition":1,"timestamp":1700000003000,"topic":"letters","value":"d"}
"#;

fn broker_with_letters() -> TestBroker {
    let broker = TestBroker::with(&[("log.retention.ms", "-1")]);
    broker.topic("letters", 3);
    succeed(on(
        &broker,
        "produce --topic letters --input json",
        LETTERS.as_bytes(),
    ));
    broker
}

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
fn a_topic_survives_a_round_trip_through_json() {
    let broker = broker_with_letters();
    let saved = text(&broker, "consume --topic letters --until-end --output json");
    assert_eq!(sorted(&saved), sorted(LETTERS));

    broker.topic("small", 1);
    let copy = "produce --topic small --input json";
    let refused = error(&on(&broker, copy, LETTERS.as_bytes()));
    assert!(
        refused.contains("line 3") && refused.contains("--ignore-partitions"),
        "{refused}"
    );
    assert_eq!(text(&broker, "consume small --until-end"), "");
    succeed(on(
        &broker,
        &format!("{copy} --ignore-partitions"),
        LETTERS.as_bytes(),
    ));
    assert_eq!(
        text(&broker, "consume --topic small --last 1 --format %o"),
        "3"
    );
}

#[test]
fn a_file_is_imported_only_if_all_of_it_is_valid() {
    let broker = TestBroker::start();
    let mut workspace = Workspace::new();
    workspace.set(&format!(
        "MILENA_BOOTSTRAP_SERVER={}",
        broker.bootstrap_servers()
    ));
    let import = |text: &str| {
        workspace.write("records.json", text);
        let file = std::fs::File::open(workspace.path("records.json")).expect("written");
        Outcome::of(
            workspace
                .command(MILENA, "produce letters --input json")
                .stdin(file),
        )
    };
    broker.topic("letters", 1);
    let valid = "\u{feff}[\r\n".to_owned() + &"{\"value\":\n{\"a\":1.50}},\r\n".repeat(5000);
    import(&valid).expect(1, &["within an array", "Nothing was sent"]);
    import(&format!("{valid}{{\"value\":1,\"partition\":1}}]"))
        .expect(1, &["line 10002", "no partition 1"]);
    assert_eq!(text(&broker, "consume letters --until-end"), "");
    import(&format!("{valid}{{\"payload\":\"last\"}}]")).expect(0, &[]);
    assert_eq!(
        text(&broker, "consume letters --until-end"),
        "{\"a\":1.50}\n".repeat(5000) + "last\n"
    );
    import(r#"{"value":"old","timestamp":1798000000}"#).expect(0, &["in milliseconds"]);
}

#[test]
fn short_forms_write_and_read_records() {
    let broker = TestBroker::start();
    assert_eq!(
        text(&broker, "topics create orders -p 3"),
        "Created topic orders.\n"
    );
    assert_eq!(text(&broker, "topics list --exclude-internal"), "orders\n");
    succeed(on(
        &broker,
        "produce orders -H a=b=c -H d= -k key -p 2",
        b"tea\n",
    ));
    let read = text(&broker, "consume orders -g g --until --format %p|%h|%k|%s");
    assert_eq!(read, "2|a=b=c,d=|key|tea");
    assert!(text(&broker, "groups describe g").contains("orders"));
    assert!(error(&on(&broker, "produce orders -p 3", b"cake\n")).contains("no partition 3"));
    assert_eq!(text(&broker, "version"), text(&broker, "--version"));
}

#[test]
fn a_group_creates_no_topic_but_reads_all_of_one_that_is_created_later() {
    let broker = broker_with_letters();
    for line in ["consume leters -g g --until-end", "share-consume leters"] {
        assert!(error(&on(&broker, line, b"")).contains("did you mean `letters`"));
    }
    let mut waiting = spawn_on(&broker, "consume leters -g g -n 2");
    let mut errors = BufReader::new(waiting.stderr.take().expect("piped")).lines();
    assert!(errors.any(|line| line.expect("text").contains("waiting until")));
    wait_until("the consumer has joined", || {
        has_members(&broker).then_some(())
    });
    assert_eq!(text(&broker, "topics list --exclude-internal"), "letters\n");
    succeed(on(&broker, "produce leters", b"a\nb\n"));
    assert_eq!(succeed(finish(waiting)), b"a\nb\n");
}

fn has_members(broker: &TestBroker) -> bool {
    let state = on(broker, "groups describe g --state", b"").stdout;
    String::from_utf8_lossy(&state).contains("Stable")
}

#[test]
fn a_consumer_leaves_its_group_when_its_output_is_closed() {
    let broker = broker_with_letters();
    let mut consumer = spawn_on(&broker, "consume letters -g g --from-beginning");
    let mut output = consumer.stdout.take().expect("piped");
    output.read_exact(&mut [0]).expect("a record");
    drop(output);
    succeed(finish(consumer));
    assert!(text(&broker, "groups describe g --state").contains("Empty"));
}

#[test]
fn until_end_ends_if_the_group_assigns_no_partition() {
    let broker = TestBroker::start();
    broker.topic("letters", 1);
    // The range assignor orders the members by their ids, which start with the client id.
    let member = "consume letters -g g --command-property group.protocol=classic --command-property client.id";
    let mut first = spawn_on(&broker, &format!("{member}=a"));
    wait_until("the first member has joined", || {
        has_members(&broker).then_some(())
    });
    let second = finish(spawn_on(&broker, &format!("{member}=b --until-end")));
    first.kill().and_then(|()| first.wait()).expect("a child");
    assert!(
        String::from_utf8_lossy(&second.stderr).contains("other members"),
        "{second:?}"
    );
    succeed(second);
}

#[test]
fn until_end_fails_if_its_topic_is_deleted() {
    let broker = TestBroker::start();
    let lines = ("x".repeat(9999) + "\n").repeat(500);
    succeed(on(&broker, "produce letters", lines.as_bytes()));
    let small_fetches =
        "--command-property fetch.max.bytes=1 --command-property max.partition.fetch.bytes=1";
    let mut consumer = spawn_on(
        &broker,
        &format!("consume letters --until-end {small_fetches}"),
    );
    // The consumer is blocked on its output while the topic is deleted.
    let mut output = consumer.stdout.take().expect("piped");
    output.read_exact(&mut [0]).expect("a record");
    let deleted = on(&broker, "topics delete letters", b"");
    let cluster = format!(
        "cluster: {} (MILENA_BOOTSTRAP_SERVER)\n",
        broker.bootstrap_servers()
    );
    assert_eq!(String::from_utf8_lossy(&deleted.stderr), cluster);
    let reading = std::thread::spawn(move || std::io::read_to_string(output));
    assert!(error(&finish(consumer)).contains("topic letters was deleted"));
    assert!(reading.join().expect("no panic").expect("text").len() < lines.len() - 1);
}

#[test]
fn a_profile_or_a_misspelt_key_never_selects_the_default_cluster() {
    let mut workspace = Workspace::new();
    workspace.set(&format!("XDG_CONFIG_HOME={}", workspace.path("").display()));
    workspace
        .run("profiles set staging brokers=127.0.0.1:1")
        .expect(0, &[]);
    let no_address = ["profile staging has no address", "bootstrap.servers"];
    workspace
        .run("topics list --profile staging")
        .expect(1, &no_address);
    workspace
        .run("topics list --command-property bootstrap.server=127.0.0.1:1")
        .expect(1, &["bootstrap.server is not a client key"]);
    workspace.run("profiles use staging").expect(0, &[]);
    workspace.run("topics list").expect(1, &no_address);
}

#[test]
fn a_profile_takes_the_keys_of_librdkafka_and_shows_no_secret() {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a key");
    let (certificate, key) = (identity.cert.pem(), identity.signing_key.serialize_pem());
    let broker = TestBroker::with(&[
        ("listeners", "SSL://127.0.0.1:0"),
        ("inter.broker.listener.name", "SSL"),
        ("ssl.keystore.key", &key),
        ("ssl.keystore.certificate.chain", &certificate),
        ("ssl.truststore.certificates", &certificate),
        ("ssl.client.auth", "required"),
    ]);
    let mut workspace = Workspace::new();
    workspace.set(&format!("XDG_CONFIG_HOME={}", workspace.path("").display()));
    workspace.write("client.pem", &certificate);
    workspace.write("client.key", &key);
    let address = broker.bootstrap_servers();
    workspace
        .run(&format!("profiles set tls metadata.broker.list={address} security.protocol=ssl ssl.ca.location=ca.pem ssl.certificate.location=client.pem ssl.key.location=client.key ssl.truststore.password=hush my.token=hush sasl.oauthbearer.token.endpoint.url=https://id:hush@localhost"))
        .expect(0, &["my.token"]);
    workspace.write("milena/profiles/ca.pem", &certificate);
    let mut elsewhere = workspace.command(MILENA, "topics create letters --profile tls");
    Outcome::of(elsewhere.current_dir("/")).expect(0, &["Created"]);
    let shown = ["ssl.ca.location=ca.pem", "ssl.truststore.password=[hidden]"];
    workspace
        .run("profiles show tls")
        .expect(0, &shown)
        .without("hush");
}

#[test]
fn an_import_stops_at_a_record_that_is_too_large() {
    let broker = TestBroker::start();
    broker.topic("letters", 1);
    let lines = ["a", &"b".repeat(1500), "c"].map(|value| format!("{{\"value\":\"{value}\"}}\n"));
    let import = "produce --topic letters --input json --command-property max.request.size=1000";
    let refused = error(&on(&broker, import, lines.concat().as_bytes()));
    assert!(refused.contains("line 2"), "{refused}");
    assert!(refused.contains("line 3 and those after it"), "{refused}");
    assert_eq!(text(&broker, "consume --topic letters --until-end"), "a\n");
}

#[test]
fn the_export_of_the_console_can_be_imported() {
    let cluster =
        Cluster::start_with_all(&["log.retention.ms=-1", "milena.console.listener=127.0.0.1:0"]);
    cluster.output("topics --create --topic letters --partitions 2");
    cluster.output("topics --create --topic copy --partitions 2");
    cluster.feed("produce --topic letters --input json", LETTERS);
    cluster.feed("produce --topic letters", "zero\0byte\n");

    // An HTTP/1.0 response has no chunks.
    let mut console = TcpStream::connect(cluster.console_address()).unwrap();
    let request = "GET /topic/export?topic=letters HTTP/1.0\r\nHost: localhost\r\n\r\n";
    console.write_all(request.as_bytes()).unwrap();
    let response = std::io::read_to_string(console).unwrap();
    let (_, export) = response.split_once("\r\n\r\n").unwrap();
    assert_eq!(
        export.matches(r#""timestampType":"CreateTime""#).count(),
        5,
        "{response}"
    );
    assert!(export.contains(r#"{"base64":"emVybwBieXRl"}"#), "{export}");

    cluster.feed("produce --topic copy --input json", export);
    let read = |topic| {
        cluster.output(&format!(
            "consume --topic {topic} --until-end --output json"
        ))
    };
    let copy = read("copy").replace("copy", "letters");
    assert_eq!(sorted(&copy), sorted(&read("letters")));
}

#[test]
fn a_whole_input_is_one_record() {
    let broker = TestBroker::start();
    let file = b"\x89PNG\r\n\x1a\n\0";
    succeed(on(
        &broker,
        "produce --topic files --input whole --key a.png",
        file,
    ));
    let read = succeed(on(
        &broker,
        "consume --topic files --until-end --format %k:%S:%s",
        b"",
    ));
    assert_eq!(read, [b"a.png:9:", &file[..]].concat());

    let large = "produce --topic files --input whole --command-property max.request.size=100";
    assert!(error(&on(&broker, large, &[0; 101])).contains("max.request.size=100"));
}

#[test]
fn consume_starts_at_a_time_or_with_the_last_records() {
    let broker = broker_with_letters();
    let read = |options: &str| {
        text(
            &broker,
            &format!(r"consume --topic letters --format %p@%o\n {options}"),
        )
    };
    assert_eq!(read("--last 3"), "1@0\n1@1\n0@1\n");
    assert_eq!(read("--last 100").lines().count(), 4);
    assert_eq!(read("--last 1 --partition 1"), "1@1\n");
    assert_eq!(
        sorted(&read("--since 2023-11-14T22:13:23Z --until-end")),
        ["0@1", "1@1"]
    );
    assert_eq!(
        sorted(&read("--until 2023-11-14T22:13:23Z")),
        ["0@0", "1@0"]
    );
    assert_eq!(read("--since 1h --until-end"), "");
    assert_eq!(read("--group readers --until-end").lines().count(), 4);
    assert_eq!(read("--group readers --until-end"), "");
    assert_eq!(
        text(
            &broker,
            "consume --topic letters --last 1 --format %t|%d|%T|%K|%S|%%"
        ),
        "letters|2023-11-14T22:13:24.000Z|1700000004000|0|-1|%"
    );
    assert!(error(&on(&broker, "consume --topic letters --format %x", b"")).contains("%x"));
}

#[test]
fn a_format_string_prints_nulls_and_headers_as_kcat_does() {
    let broker = TestBroker::start();
    let record = br#"{"headers":[["from","franz"],["to",null]],"value":null}"#;
    succeed(on(&broker, "produce --topic letters --input json", record));
    let consume = "consume --topic letters --last 1 --format %k|%s|%h";
    assert_eq!(text(&broker, consume), "||from=franz,to=NULL");
    let with_literal = format!("{consume} --formatter-property null.literal=-");
    assert_eq!(text(&broker, &with_literal), "-|-|from=franz,to=NULL");
}

#[test]
fn an_offset_past_the_end_prints_nothing() {
    let broker = broker_with_letters();
    let consume = "consume --topic letters --partition 1 --until-end --offset";
    assert_eq!(text(&broker, &format!("{consume} 1")), "d\n");
    assert_eq!(text(&broker, &format!("{consume} 99")), "");
}

#[test]
fn a_pattern_without_a_match_selects_no_topic() {
    let broker = broker_with_letters();
    let consumed = on(&broker, "consume --include other.* --until-end", b"");
    assert!(error(&consumed).contains("no topic matches"));

    text(
        &broker,
        "topics --alter --if-exists --topic other --partitions 5",
    );
    let described = text(&broker, "topics --describe --topic letters");
    assert!(described.contains("PartitionCount: 3"), "{described}");
}

#[tokio::test]
async fn markers_and_aborted_records_at_the_end_are_passed() {
    let broker = TestBroker::start();
    broker.topic("letters", 1);
    let client = Client::new(broker.bootstrap_servers()).expect("valid");
    let producer = client
        .producer(&[("transactional.id", "writer")])
        .expect("valid");
    producer.init_transactions().await.expect("initialized");
    for value in ["a", "b", "aborted", "aborted", "aborted"] {
        producer.begin_transaction().expect("begun");
        producer
            .send("letters", ProducerRecord::new(value))
            .await
            .expect("stored");
        match value {
            "aborted" => producer.abort_transaction().await.expect("aborted"),
            _ => producer.commit_transaction().await.expect("committed"),
        }
    }
    let read = "consume --topic letters --isolation-level read_committed";
    assert_eq!(text(&broker, &format!("{read} --until-end")), "a\nb\n");
    assert_eq!(text(&broker, &format!("{read} --last 1")), "b\n");
}

#[test]
fn a_login_comes_from_a_profile_or_the_environment() {
    const PASSWORD: &str = r#"a"b\c=d"#;
    let users = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin" user_admin="admin" user_franz="a\"b\\c=d";"#;
    let secured = TestBroker::with(&[
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", users),
    ]);
    secured.topic("secret", 1);
    let open = TestBroker::start();
    open.topic("public", 1);
    let home = tempfile::tempdir().expect("a directory");
    let home = home.path().to_str().expect("UTF-8");
    let milena = |line: &str, variables: &[(&str, &str)]| {
        run(
            &[&[("XDG_CONFIG_HOME", home)], variables].concat(),
            line,
            b"",
        )
    };
    let list = "topics --list --exclude-internal";
    let address = secured.bootstrap_servers();
    let login = "security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=franz";
    succeed(milena(
        &format!("profiles set work bootstrap.servers={address} {login}"),
        &[],
    ));

    let with_profile = format!("{list} --profile work");
    assert!(error(&milena(&with_profile, &[])).contains("MILENA_SASL_PASSWORD"));
    let password = [("MILENA_SASL_PASSWORD", PASSWORD)];
    assert_eq!(succeed(milena(&with_profile, &password)), b"secret\n");

    succeed(milena(
        &format!("profiles set work sasl.password={PASSWORD}"),
        &[],
    ));
    succeed(milena("profiles use work", &[]));
    assert_eq!(succeed(milena(list, &[])), b"secret\n");
    // The default profile's login would fail on this broker.
    let elsewhere = format!("{list} --bootstrap-server {}", open.bootstrap_servers());
    assert_eq!(succeed(milena(&elsewhere, &[])), b"public\n");

    let file = Path::new(home).join("milena/profiles/work.properties");
    let mode = std::os::unix::fs::MetadataExt::mode(&file.metadata().expect("saved"));
    assert_eq!(mode & 0o077, 0);
    assert!(error(&milena(list, &[("MILENA_PROFILE", "wrok")])).contains("work"));
    assert!(error(&milena("profiles set ../x a=b", &[])).contains("not a profile name"));
    succeed(milena("profiles delete work", &[]));
    assert!(succeed(milena("profiles", &[])).starts_with(b"there are no profiles"));
}

#[test]
fn share_consume_acknowledges_what_it_prints_and_reports_a_refused_session() {
    let broker = TestBroker::with(&[
        ("group.share.max.share.sessions", "1"),
        ("group.share.max.size", "1"),
    ]);
    broker.topic("jobs", 1);
    succeed(on(&broker, "produce --topic jobs", b"a\nb\nc\n"));
    for group in ["one", "two"] {
        let earliest = "share.auto.offset.reset=earliest";
        text(
            &broker,
            &format!("configs --group {group} --add-config {earliest}"),
        );
    }
    let consume = "share-consume --topic jobs --group one --max-messages";
    assert_eq!(text(&broker, &format!("{consume} 1 --release")), "a\n");
    assert_eq!(text(&broker, &format!("{consume} 2")), "a\nb\n");

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = Client::new(broker.bootstrap_servers()).expect("valid");
    let holder = client
        .share_consumer(&[("group.id", "one")])
        .expect("valid");
    runtime.block_on(holder.subscribe(["jobs"])).expect("open");
    let held = runtime.block_on(holder.poll(crate::binary::TIMEOUT));
    assert_eq!(held.expect("poll")[0].offset.0, 2);
    // An attempt may time out before it has reached the partition's leader.
    wait_until("the refusal is reported", || {
        let output = on(
            &broker,
            "share-consume --topic jobs --group two --timeout-ms 2000",
            b"",
        );
        let is_refused =
            !output.status.success() && error(&output).contains("group.share.max.share.sessions");
        is_refused.then_some(())
    });
}

#[test]
fn a_second_signal_stops_a_consumer_whose_broker_does_not_respond() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["group.initial.rebalance.delay.ms=0"]);
    let address = server.address("PLAINTEXT").to_string();
    let variables = [("MILENA_BOOTSTRAP_SERVER", address.as_str())];
    let mut producer = spawn(&variables, "produce letters");
    producer.stdin.take().unwrap().write_all(b"a\n").unwrap();
    assert!(producer.wait().unwrap().success());
    let mut consumer = spawn(
        &variables,
        "consume letters --group readers --from-beginning",
    );
    consumer
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0; 2])
        .unwrap();
    server.signal(Signal::STOP);
    let status = wait_until("the consumer to exit", || {
        signal(consumer.id(), Signal::TERM);
        consumer.try_wait().unwrap()
    });
    // A commit that runs into its timeout would end with an error instead.
    assert_eq!(status.code(), Some(143));
}
