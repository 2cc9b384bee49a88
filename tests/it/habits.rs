//! Commands as people type them, and the options and files of kcat and rpk.

use std::process::Stdio;

use crate::commands::Cluster;
use crate::workspace::{Outcome, Workspace};

/// A broker, and a workspace whose commands reach it.
struct Desk {
    workspace: Workspace,
    cluster: Cluster,
}

impl Desk {
    fn new() -> Desk {
        let cluster = Cluster::start();
        let mut workspace = Workspace::new();
        workspace.set(&format!("MILENA_BOOTSTRAP_SERVER={}", cluster.address()));
        Desk { workspace, cluster }
    }

    fn feed(&self, line: &str, input: &str) -> Outcome {
        self.workspace.write("input", input);
        let input = std::fs::File::open(self.workspace.path("input")).expect("the input");
        let mut command = self.workspace.command(crate::workspace::MILENA, line);
        Outcome::of(command.stdin(Stdio::from(input)))
    }

    fn consume(&self, options: &str) -> String {
        self.cluster.output(&format!("consume orders {options}"))
    }
}

#[test]
fn several_topics_are_created_configured_and_deleted_at_once() {
    let desk = Desk::new();
    let run = |line| desk.workspace.run(line);
    run("topics create a b c -c retention.ms=7d")
        .expect(0, &["Created topic a.", "Created topic c."]);
    run("topics create c d").expect(1, &["c: ", "Created topic d."]);
    // It could mean months, and would delete the records after six minutes.
    run("topics alter a -c retention.ms=6m").expect(1, &["such as 30 min"]);
    run("topics alter a b --config retention.bytes=1GiB -p 2").expect(0, &[]);
    run("topics alter a --config retention.ms=soon -p 3").expect(1, &["soon"]);
    let altered = [
        "PartitionCount: 2",
        "retention.ms=604800000",
        "retention.bytes=1073741824",
    ];
    run("topics describe a").expect(0, &altered);
    run("configs --topic c --add-config retention.ms=2h").expect(0, &[]);
    run("topics describe c d").expect(0, &["retention.ms=7200000", "Topic: d"]);
    run("topics delete a missing").expect(1, &["missing"]);
    run("topics delete b c d").expect(0, &[]);
    assert_eq!(desk.cluster.output("topics list"), "a\n");
}

#[test]
fn the_address_has_the_names_of_other_tools() {
    let cluster = Cluster::start();
    let workspace = Workspace::new();
    for option in [
        "--brokers ",
        "--broker-list=",
        "-X brokers=",
        "-Xmetadata.broker.list=",
    ] {
        let line = format!("shell {option}{} ls /brokers/ids", cluster.address());
        workspace.run(&line).expect(0, &["1\n"]);
    }
    assert_eq!(
        cluster.run("shell get /brokers/ids/1"),
        cluster.run("shell cat /brokers/ids/1")
    );
}

#[test]
fn the_options_of_kcat_and_rpk_select_and_format_records() {
    let desk = Desk::new();
    desk.feed("produce orders -K:", "a:1\nb:2\n3\n")
        .expect(0, &[]);
    desk.feed(r"produce orders -f %k=%v\n", "d=4\n")
        .expect(0, &[]);
    assert_eq!(desk.consume("-o beginning -e -K:"), "a:1\nb:2\n:3\nd:4\n");
    assert_eq!(desk.consume("-o -2 -e -f %o,"), "2,3,");
    assert_eq!(desk.consume("-o -9 -c 1"), "1\n");
    assert_eq!(desk.consume("-o 3:end"), "4\n");
    assert_eq!(desk.consume("-o +1 -n 1"), "2\n");
    assert_eq!(desk.consume("-o @-1h:end -f %v"), "1234");
    assert_eq!(desk.consume("-o end -e"), "");
    desk.workspace
        .run("consume orders -o 1:2")
        .expect(1, &["-o 1:2 is not supported"]);
    desk.workspace
        .run("consume orders -o -1 -g g")
        .expect(1, &["reset-offsets"]);
}

#[test]
fn an_export_of_rpk_is_imported_and_old_timestamps_cause_a_warning() {
    let desk = Desk::new();
    desk.cluster.output("topics create orders");
    let export = r#"{"topic": "orders", "value": "first", "timestamp": 1600000000000,
        "headers": [{"key": "source", "value": "web"}], "partition": 0, "offset": 0}"#;
    desk.feed("produce orders --input json --new-timestamps", export)
        .expect(0, &[])
        .without("warning");
    let stored = desk.consume("-e -f %h,%T");
    assert!(
        stored.starts_with("source=web,") && !stored.ends_with("1600000000000"),
        "{stored}"
    );
    desk.feed("produce orders --input json", export)
        .expect(0, &["retention.ms=604800000", "--new-timestamps"]);
}

#[test]
fn indented_values_are_encoded_with_their_schema() {
    let registry = [
        "milena.registry.enable=true",
        "milena.registry.listener=127.0.0.1:0",
    ];
    let cluster = Cluster::start_with_all(&registry);
    let schema = r#"{"type":"record","name":"Letter","fields":[{"name":"to","type":"string"}]}"#;
    std::fs::write(cluster.dir.path().join("letter.avsc"), schema).unwrap();
    let registry = format!("--registry {}", cluster.registry_url());
    cluster.output(&format!(
        "schemas register letter.avsc -s letters-value {registry}"
    ));
    let values = "{\n  \"to\": \"}\"\n}\r\n\n{\"to\": \"Felice\"}\n";
    cluster.feed(
        &format!("produce letters {registry} --value-schema"),
        values,
    );
    let decoded = cluster.output(&format!("consume letters -e {registry}"));
    assert_eq!(decoded, "{\"to\":\"}\"}\n{\"to\":\"Felice\"}\n");
}

#[test]
fn a_row_with_the_group_in_another_case_is_skipped_with_a_note() {
    let desk = Desk::new();
    desk.cluster.output("topics create orders -p 2");
    desk.workspace.write(
        "a.csv",
        "group,topic,partition,offset\nBilling,orders,0,0\nbilling,orders,1,0\n",
    );
    desk.workspace
        .run("groups reset-offsets billing --from-file a.csv --execute")
        .expect(
            0,
            &["skipped 1 of the rows in a.csv, because group Billing is not billing"],
        );
}

#[test]
#[cfg(target_os = "linux")]
fn a_command_fails_if_its_output_is_lost() {
    let workspace = Workspace::new();
    workspace.write("00000000000000000000.log", "");
    let line = "dump-log --files 00000000000000000000.log";
    workspace.run(line).expect(0, &["Log starting offset: 0"]);
    for line in [line, "--help"] {
        let full = std::fs::File::options().write(true).open("/dev/full");
        let mut command = workspace.command(crate::workspace::MILENA, line);
        Outcome::of(command.stdout(full.expect("the device")))
            .expect(1, &["cannot write to standard output"]);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_verifiable_clients_stop_when_their_output_is_lost() {
    let desk = Desk::new();
    desk.feed("produce orders", "tea\n").expect(0, &[]);
    for line in [
        "verifiable-producer --topic orders --throughput 10",
        "verifiable-consumer --topic orders --group-id billing",
    ] {
        let full = std::fs::File::options().write(true).open("/dev/full");
        let mut command = desk.workspace.command(crate::workspace::MILENA, line);
        Outcome::of(command.stdout(full.expect("the device")))
            .expect(1, &["cannot write to standard output"]);
    }
}
