//! Tests `milena serve`: startup, the ready line, shutdown and configuration errors.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;

use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;
use rustix::pty::{self, OpenptFlags};
use tempfile::tempdir;

use crate::binary::{
    Client, Server, TIMEOUT, array, command, request, run, stop_ignoring_sighup, text,
};

const FETCH: i16 = 1;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;

/// Encodes a Fetch v4 request that waits for a record with the maximum timeout.
fn long_poll(topic: &str) -> Vec<u8> {
    let mut body = Vec::new();
    for number in [-1, i32::MAX, 1, i32::MAX] {
        body.extend(i32::to_be_bytes(number));
    }
    body.push(0);
    let partition = [&[0; 4][..], &0i64.to_be_bytes(), &i32::MAX.to_be_bytes()].concat();
    body.extend(array(&[[text(topic), array(&[partition])].concat()]));
    body
}

/// Sends Metadata requests until the topic has been auto-created.
fn create(client: &mut Client, topic: &str) {
    let body = [array(&[text(topic)]), vec![1]].concat();
    let name = text(topic);
    loop {
        let response = client.call(METADATA, 4, &body);
        let place = response
            .windows(name.len())
            .position(|part| part == name)
            .expect("the response lists the topic");
        if response[place - 2..place] == [0, 0] {
            return;
        }
    }
}

#[test]
fn the_server_prints_a_ready_line_serves_and_shuts_down_cleanly() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let data = dir.path().join("data");
    let ends = format!(", data in {}\n", data.display());
    assert!(server.ready.ends_with(&ends), "{}", server.ready);
    assert_ne!(server.address("PLAINTEXT").port(), 0);
    let response = server.connect().call(API_VERSIONS, 0, &[]);
    assert_eq!(response[..2], [0, 0]);
    assert!(!data.join(".kafka_cleanshutdown").exists());
    let ready = server.ready.clone();
    let log = server.stop();
    assert!(data.join(".kafka_cleanshutdown").exists());
    assert!(log.contains("configuration in effect"), "{log}");
    assert!(log.contains("\tlog.segment.bytes = "), "{log}");
    // The ready line is also logged.
    assert!(log.contains(ready.trim_end()), "{log}");
}

/// Starts a server on a new pseudo-terminal and returns its output up to the ready line.
fn start_on_terminal(mut command: Command) -> Vec<String> {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = pty::openpt(flags).expect("open a pseudo-terminal");
    pty::unlockpt(&master).expect("unlock the terminal");
    let name = pty::ptsname(&master, Vec::new()).expect("name the terminal");
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let terminal = rustix::fs::open(name, flags, Mode::empty()).expect("open the terminal");
    command.stdout(terminal.try_clone().expect("duplicate the terminal"));
    let mut child = command.stderr(terminal).spawn().expect("spawn the server");
    // Close this process's copies, so that reading ends if the server exits.
    drop(command);
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = Vec::new();
        for line in BufReader::new(File::from(master))
            .lines()
            .map_while(Result::ok)
        {
            let is_ready = line.starts_with("milena ") && line.contains(" is ready: ");
            lines.push(line);
            if is_ready {
                break;
            }
        }
        sender.send(lines)
    });
    let lines = receiver.recv_timeout(TIMEOUT);
    child.kill().expect("kill the server");
    child.wait().expect("wait for the server");
    lines.expect("the server prints a ready line or exits")
}

#[test]
fn a_start_on_a_terminal_prints_the_address_the_directory_and_the_changed_settings() {
    let dir = tempdir().unwrap();
    let overrides = ["num.partitions=7", "delegation.token.secret.key=hunter2"];
    let lines = start_on_terminal(command(dir.path(), &overrides));
    let text = lines.join("\n");
    assert!(lines.len() <= 20, "{text}");
    assert!(text.contains("num.partitions = 7"), "{text}");
    assert!(!text.contains("log.segment.bytes"), "{text}");
    assert!(!text.contains("hunter2"), "{text}");
    assert_eq!(text.matches(" is ready: ").count(), 1, "{text}");
    assert!(
        text.contains("listening on PLAINTEXT://127.0.0.1:"),
        "{text}"
    );
    let data = format!("data in {}", dir.path().join("data").display());
    assert!(text.ends_with(&data), "{text}");

    let mut verbose = command(dir.path(), &[]);
    verbose.args(["--log-level", "info,milena::cli=debug"]);
    let text = start_on_terminal(verbose).join("\n");
    assert!(text.contains("log.segment.bytes = "), "{text}");
}

#[test]
fn a_parked_fetch_does_not_delay_shutdown() {
    let dir = tempdir().unwrap();
    // Longer than the test's timeout, so shutdown must not rely on it.
    let server = Server::start(dir.path(), &["milena.shutdown.timeout.ms=600000"]);
    let mut client = server.connect();
    create(&mut client, "quiet");
    client.send(FETCH, 4, &long_poll("quiet"));
    // A round trip on another connection gives the broker time to read the fetch.
    server.connect().call(API_VERSIONS, 0, &[]);
    let log = server.stop();
    assert!(!log.contains("before the shutdown timeout"), "{log}");
    assert!(client.is_closed());
}

#[test]
fn sigint_and_sighup_also_shut_down_cleanly() {
    stop_ignoring_sighup();
    for signal in [Signal::INT, Signal::HUP] {
        let dir = tempdir().unwrap();
        let server = Server::start(dir.path(), &[]);
        server.signal(signal);
        assert!(server.wait().0.success());
        assert!(dir.path().join("data/.kafka_cleanshutdown").exists());
    }
}

#[test]
fn each_listener_advertises_its_own_endpoint() {
    let dir = tempdir().unwrap();
    let server = Server::start(
        dir.path(),
        &[
            "listeners=PLAINTEXT://127.0.0.1:0,INSIDE://127.0.0.1:0",
            "advertised.listeners=PLAINTEXT://broker.example:1234,INSIDE://127.0.0.1:0",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT",
            "inter.broker.listener.name=INSIDE",
        ],
    );
    let inside = server.address("INSIDE");
    let all = (-1i32).to_be_bytes();
    let response = Client::connect(inside).call(METADATA, 1, &all);
    // Brokers: one, with its id, host and port.
    let endpoint = |host: &str, port: u16| {
        let port = i32::from(port).to_be_bytes();
        [text(host), port.to_vec()].concat()
    };
    assert!(response[8..].starts_with(&endpoint("127.0.0.1", inside.port())));
    let response = server.connect().call(METADATA, 1, &all);
    assert!(response[8..].starts_with(&endpoint("broker.example", 1234)));
    server.stop();
}

#[test]
fn a_listener_that_is_not_advertised_lists_no_brokers() {
    let dir = tempdir().unwrap();
    let server = Server::start(
        dir.path(),
        &[
            "listeners=PLAINTEXT://127.0.0.1:0,INSIDE://127.0.0.1:0",
            "advertised.listeners=PLAINTEXT://localhost:9092",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT",
        ],
    );
    let mut client = Client::connect(server.address("INSIDE"));
    let response = client.call(METADATA, 1, &(-1i32).to_be_bytes());
    assert_eq!(response[..4], [0; 4], "brokers");
    server.stop();
}

/// Runs a command that must exit with status 1. Returns the error on the last line of its log.
fn refused(command: Command) -> String {
    let (status, errors) = run(command);
    assert_eq!(status, Some(1), "{errors}");
    let line = errors.lines().last().unwrap_or_default();
    line.split_once(" ERROR ")
        .unwrap_or_else(|| panic!("{errors}"))
        .1
        .to_owned()
}

#[test]
fn a_configuration_error_is_one_message_and_status_1() {
    let dir = tempdir().unwrap();
    let error_for = |overrides: &[&str]| refused(command(dir.path(), overrides));
    for (overrides, parts) in [
        (
            &["num.partitions=many"][..],
            &["num.partitions", "many"][..],
        ),
        (
            &[
                "listeners=PLAINTEXT://0.0.0.0:0",
                "advertised.listeners=PLAINTEXT://0.0.0.0:9092",
            ],
            &["advertised.listeners", "0.0.0.0"],
        ),
        (&["nonsense"], &["--override", "key=value"]),
        (
            &[
                "listeners=SSL://127.0.0.1:0",
                "security.inter.broker.protocol=SSL",
            ],
            &["TLS", "ssl.keystore.location"],
        ),
    ] {
        let message = error_for(overrides);
        for part in parts {
            assert!(message.contains(part), "{part} is not in: {message}");
        }
    }
    let mut no_file = Command::new(env!("CARGO_BIN_EXE_milena"));
    no_file.args(["serve", "--config", "nowhere.properties"]);
    assert!(refused(no_file).contains("nowhere.properties"));
    assert!(
        !dir.path().join("data").exists(),
        "no data directory is created"
    );
    let mut loud = command(dir.path(), &[]);
    loud.args(["--log-level", "loud"]);
    assert_eq!(run(loud).0, Some(1));
}

#[test]
fn a_configuration_is_checked_without_a_start() {
    let dir = tempdir().unwrap();
    let file = dir.path().join("server.properties");
    let check = |text: &str| {
        fs::write(&file, text).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command
            .args(["config", "check", "--env"])
            .arg(&file)
            .env("KAFKA_NUM_PARTITIONS", "3");
        let output = command.current_dir(dir.path()).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (
            output.status.code(),
            text(output.stdout),
            text(output.stderr),
        )
    };
    let (status, values, remarks) = check("node.id=7\nport=1\n");
    assert_eq!(status, Some(0));
    assert!(
        values.contains("node.id = 7 (") && values.contains("line 1)"),
        "{values}"
    );
    assert!(
        values.contains("num.partitions = 3 (KAFKA_NUM_PARTITIONS)"),
        "{values}"
    );
    assert!(
        remarks.contains("warning: ") && remarks.contains("port"),
        "{remarks}"
    );
    let (status, values, remarks) = check("num.io.threads=none\n");
    assert_eq!((status, values.as_str()), (Some(1), ""));
    assert!(remarks.starts_with("milena: "), "{remarks}");
    // A file in another format is rejected rather than read as all defaults.
    assert_eq!(check("{\"log.dirs\": \"/data\"}").0, Some(1));
    assert_eq!(check("# log.dirs=/data\n").0, Some(0));
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        1,
        "no files are created"
    );
}

#[test]
fn kafka_variables_are_read_with_env_and_cause_a_warning_without_it() {
    let dir = tempdir().unwrap();
    let start = |arguments: &[&str]| {
        let mut command = command(dir.path(), &[]);
        command
            .args(arguments)
            .env("KAFKA_NODE_ID", "5")
            .env("KAFKA_HEAP_OPTS", "-Xmx1g");
        Server::from_command(command).stop()
    };
    let log = start(&[]);
    assert!(log.contains("KAFKA_NODE_ID"), "{log}");
    assert!(log.contains("\tnode.id = 1\n"), "{log}");
    fs::remove_dir_all(dir.path().join("data")).unwrap();
    let log = start(&["--env"]);
    assert!(
        log.contains("\tnode.id = 5\n") && !log.contains("KAFKA_"),
        "{log}"
    );
}

#[test]
fn an_unknown_key_is_a_warning_that_names_the_nearest() {
    let dir = tempdir().unwrap();
    let log = Server::start(dir.path(), &["num.partition=3"]).stop();
    let line = log
        .lines()
        .find(|line| line.contains(" num.partition"))
        .unwrap_or_else(|| panic!("{log}"));
    assert!(
        line.contains("WARN") && line.contains("num.partitions"),
        "{line}"
    );
}

#[test]
fn startup_fails_on_the_directory_or_port_of_another_broker() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let other = tempdir().unwrap();
    let same_directory = format!("log.dirs={}", dir.path().join("data").display());
    let message = refused(command(other.path(), &[&same_directory]));
    assert!(message.contains("data"), "{message}");
    let port = server.address("PLAINTEXT").port().to_string();
    let same_port = format!("listeners=PLAINTEXT://127.0.0.1:{port}");
    let message = refused(command(other.path(), &[&same_port]));
    assert!(message.contains(&port), "{message}");
    server.stop();
    let message = refused(command(dir.path(), &["node.id=77"]));
    assert!(message.contains("77"), "{message}");
}

#[test]
fn help_version_and_the_reference_are_printed() {
    let output = |arguments: &[&str]| {
        let milena = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(arguments)
            .output()
            .unwrap();
        assert!(milena.status.success());
        String::from_utf8(milena.stdout).unwrap()
    };
    assert!(output(&["--help"]).contains("--override"));
    assert!(output(&["--version"]).starts_with("milena "));
    let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("config/reference.md");
    assert_eq!(
        output(&["config", "reference"]),
        fs::read_to_string(reference).unwrap()
    );
}

#[test]
fn truncated_requests_do_not_affect_the_server() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let whole = request(API_VERSIONS, 0, &[]);
    for length in 0..whole.len() {
        let mut client = server.connect();
        std::io::Write::write_all(&mut client.0, &whole[..length]).unwrap();
    }
    server.connect().call(API_VERSIONS, 0, &[]);
    server.stop();
}
