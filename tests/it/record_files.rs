//! Searches with `consume`, and files of CSV and JSON documents in `produce`.

use std::process::Command;

use crate::commands::Cluster;
use crate::workspace::{MILENA, Outcome, Workspace};

const ORDERS: &str = "id,customer,zip,status,total
1,customer-4,01067,failed,3.20
2,customer-40,10115,failed,8.00
3,customer-4,01067,paid,4.50
";

struct Desk {
    workspace: Workspace,
    _cluster: Cluster,
}

impl Desk {
    fn new() -> Desk {
        let cluster = Cluster::start_with_all(&[
            "milena.registry.enable=true",
            "milena.registry.listener=127.0.0.1:0",
        ]);
        let mut workspace = Workspace::new();
        workspace.set(&format!("MILENA_BOOTSTRAP_SERVER={}", cluster.address()));
        Desk {
            workspace,
            _cluster: cluster,
        }
    }

    fn with_orders() -> Desk {
        let desk = Desk::new();
        desk.workspace.write("orders.csv", ORDERS);
        desk.run("produce orders orders.csv --key-field customer")
            .expect(
                0,
                &[
                    "total (number)",
                    "zip is text because of “01067” in line 2",
                    "total of 3 records",
                ],
            );
        desk
    }

    /// Runs a command, whose last argument follows a `=>` and may contain spaces.
    fn run(&self, line: &str) -> Outcome {
        let (words, last) = line
            .split_once(" => ")
            .map_or((line, None), |(words, last)| (words, Some(last)));
        let mut command: Command = self.workspace.command(MILENA, words);
        Outcome::of(command.args(last))
    }

    fn output(&self, line: &str) -> String {
        self.run(line).expect(0, &[]).stdout
    }
}

#[test]
fn records_are_filtered_counted_and_reduced_to_the_latest_of_each_key() {
    let desk = Desk::with_orders();
    for (options, expected) in [
        ("-e --fields id --where => key = customer-4", "1\n3\n"),
        (
            "-e --fields id,total --where => status = failed and not (total < 5 or offset = 0)",
            "2\t8.00\n",
        ),
        ("--count --where => status = failed", "2\n"),
        ("--count --where => time < 1h", "0\n"),
        ("--latest --fields id", "2\n3\n"),
        ("--latest --count --where => status = failed", "1\n"),
        (
            "-e -n 1 --output json --fields key,zip",
            "{\"key\":\"customer-4\",\"zip\":\"01067\"}\n",
        ),
        (
            "-e --output csv --fields id,zip --where => id = 9",
            "id,zip\n",
        ),
    ] {
        assert_eq!(
            desk.output(&format!("consume orders {options}")),
            expected,
            "{options}"
        );
    }
    desk.run("consume orders -e --where => custmer = customer-4")
        .expect(
            0,
            &["No record has the field “custmer”", "id, customer, zip"],
        );
    desk.run("consume orders --where => (id = 1")
        .expect(1, &["not closed"]);
    desk.run("topics --output csv")
        .expect(1, &["only to consume"]);
}

#[test]
fn each_export_is_imported_as_the_same_keys_and_values() {
    let desk = Desk::with_orders();
    let contents = |topic| desk.output(&format!("consume {topic} -e -K :"));
    assert!(contents("orders").starts_with(
        r#"customer-4:{"id":1,"customer":"customer-4","zip":"01067","status":"failed","total":3.20}"#
    ));
    for (format, file) in [
        ("csv", "a.csv"),
        ("json", "b.jsonl"),
        ("decoded-json", "c.json"),
    ] {
        desk.workspace.write(
            file,
            desk.output(&format!("consume orders -e --output {format}")),
        );
        desk.output(&format!("produce {format} {file}"));
        assert_eq!(contents(format), contents("orders"), "{format}");
    }
}

#[test]
fn json_documents_become_values_and_an_invalid_file_sends_nothing() {
    let desk = Desk::new();
    let array = "[\n  {\"id\": 1, \"total\": 3.20},\n  {\n    \"id\": \"b\"\n  }\n]\n";
    desk.workspace.write("orders.json", array);
    desk.run("produce orders orders.json --input json")
        .expect(1, &["--input documents"]);
    desk.run("produce orders orders.json --key-field total")
        .expect(1, &["line 3", "total", "Nothing was sent"]);
    desk.workspace.write("broken.csv", "a,b\n1,2\n3,4,5\n");
    desk.run("produce orders broken.csv")
        .expect(1, &["line 3", "Nothing was sent"]);
    desk.run("produce orders absent.csv")
        .expect(1, &["cannot read absent.csv"]);
    desk.output("produce orders orders.json --key-field id");
    assert_eq!(
        desk.output("consume orders -e -K :"),
        "1:{\"id\": 1, \"total\": 3.20}\nb:{\"id\":\"b\"}\n"
    );
    desk.workspace.write("array", array);
    desk.run("produce lines array")
        .expect(0, &["--input documents"]);
}

#[test]
fn the_schema_of_the_topic_decides_on_the_types_of_cells() {
    let desk = Desk::new();
    desk.workspace.write(
        "rows.csv",
        "id,version,note,c.zip\n9007199254740993,1.10,,10115\n",
    );
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"id","type":"long"},{"name":"version","type":"string"},
        {"name":"note","type":["null","string"]},{"name":"c","type":{"type":"record","name":"C","fields":[{"name":"zip","type":"string"}]}}]}"#;
    let protobuf = r#"syntax = "proto3"; message R { int64 id = 1; string version = 2; string note = 3; C c = 4; } message C { string zip = 1; }"#;
    let json = r#"{"type":"object","properties":{"id":{"type":"integer"},"version":{"type":"string"},"c":{"properties":{"zip":{"type":"string"}}}}}"#;
    for (topic, schema) in [("avsc", avro), ("proto", protobuf), ("json", json)] {
        desk.workspace.write(&format!("schema.{topic}"), schema);
        desk.output(&format!("schemas register schema.{topic} -s {topic}-value"));
        desk.run(&format!("produce {topic} rows.csv --key-field version"))
            .expect(0, &["encoded with the schema"]);
        let fields = format!(
            "consume {topic} -e --output json --fields key,version,c.zip --where id=9007199254740993"
        );
        assert_eq!(
            desk.output(&fields),
            "{\"key\":\"1.10\",\"version\":\"1.10\",\"c.zip\":\"10115\"}\n"
        );
        assert!(
            desk.output(&format!("consume {topic} -e"))
                .starts_with('\0')
        );
    }
    desk.workspace
        .write("wrong.csv", "id,version,note,c.zip\n007,1,,1\n");
    desk.run("produce avsc wrong.csv")
        .expect(1, &["line 2", "id: expected"]);
    desk.workspace.write(
        "decoded.json",
        desk.output("consume avsc -e --output decoded-json"),
    );
    desk.run("produce avsc decoded.json")
        .expect(0, &["pass --value-schema"]);
}

#[test]
fn a_dead_letter_returns_to_the_partition_in_its_headers() {
    let desk = Desk::new();
    let headers = r#"{"kafka_dlt-original-topic":"orders","kafka_dlt-original-partition":{"base64":"AAAAAg=="}}"#;
    desk.workspace.write(
        "letter.json",
        format!(r#"{{"partition":0,"offset":5,"value":"v","headers":{headers}}}"#),
    );
    desk.output("topics create orders other -p 3");
    for (topic, partition) in [("orders", "2\n"), ("other", "0\n")] {
        desk.output(&format!("produce {topic} letter.json"));
        assert_eq!(
            desk.output(&format!("consume {topic} -e --fields partition")),
            partition
        );
    }
}

#[test]
fn a_deletion_can_be_tried_and_names_its_topics() {
    let desk = Desk::new();
    desk.output("topics create orders orders-old other");
    assert_eq!(
        desk.output("topics delete orders.* --dry-run"),
        "orders\norders-old\n"
    );
    let deleted = desk
        .run("topics delete orders.*")
        .expect(0, &["Deleted topic orders.", "Deleted topic orders-old."]);
    assert_eq!(deleted.stdout, "");
    desk.run("topics list")
        .expect(0, &["other"])
        .without("orders");
}

#[test]
fn a_runbook_is_printed_by_its_kind_or_its_path() {
    let workspace = Workspace::new();
    for name in ["disk-full", "docs/operations/runbooks.md#a-disk-is-full"] {
        let text = workspace
            .run(&format!("runbook {name}"))
            .expect(0, &[])
            .stdout;
        assert!(
            text.starts_with("## A disk is full\n") && !text.contains("\n## "),
            "{text}"
        );
    }
    workspace
        .run("runbook disk-ful")
        .expect(1, &["did you mean `disk-full`"]);
}
