//! `milena tables`, and the table of an earlier release. The client suite `tables` has the query engines.

use std::process::Command;

use milena::client::ProducerRecord;
use milena::testing::TestBroker;

use crate::binary::{Server, wait_until};
use crate::workspace::{Outcome, Workspace};

const SYNC: &str = "tables sync t --warehouse lake --until-end";
const VERIFY: &str = "tables verify t --warehouse lake";
const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("segment.ms", "1"),
];

struct Site {
    workspace: Workspace,
    broker: TestBroker,
}

impl Site {
    fn new(settings: &[(&str, &str)]) -> Site {
        let broker = TestBroker::with(settings);
        broker.topic("t", 1);
        let mut workspace = Workspace::new();
        workspace.set(&format!(
            "MILENA_BOOTSTRAP_SERVER={}",
            broker.bootstrap_servers()
        ));
        Site { workspace, broker }
    }

    fn run(&self, line: &str) -> Outcome {
        self.workspace.run(line)
    }

    fn produce(&self, topic: &str, lines: &str) {
        self.workspace.write("lines", lines);
        self.run(&format!("produce {topic} lines")).expect(0, &[]);
    }

    /// Writes a record to `t` for each key and timestamp.
    fn produce_keys(&self, records: &[(&str, i64)]) {
        let line = |(key, timestamp): &(&str, i64)| {
            format!(r#"{{"key": "{key}", "value": "v", "timestamp": {timestamp}}}"#)
        };
        self.workspace.write(
            "records",
            Vec::from_iter(records.iter().map(line)).join("\n"),
        );
        self.run("produce t records --input json").expect(0, &[]);
    }

    /// Writes the key `replaced` until compaction has removed its record at this offset.
    fn compact_offset(&self, offset: i64) {
        let mut timestamps = (1..).map(|seconds| seconds * 1000);
        wait_until("compaction", || {
            self.produce_keys(&[("replaced", timestamps.next()?)]);
            let records = self.run("consume t -e --output json").expect(0, &[]).stdout;
            (!records.contains(&format!(r#""offset":{offset},"#))).then_some(())
        });
    }

    fn recreate(&self, settings: &[(&str, &str)]) {
        self.run("topics delete t --yes").expect(0, &[]);
        self.broker.topic_with("t", 1, settings);
    }
}

#[test]
fn deleted_offsets_stop_a_table_until_the_gap_is_accepted() {
    let site = Site::new(&[]);
    site.produce("t", "a\nb\n");
    site.run(SYNC).expect(0, &["committed 2 rows"]);
    site.produce("t", "c\nd\ne\n");
    site.run(VERIFY).expect(0, &["2 equal", "the lag is 3"]);
    site.run("delete-records --topic t --partition 0 --offset 4")
        .expect(0, &[]);
    let gap = "the offsets 2 to 3 of partition 0 were deleted";
    site.run(SYNC).expect(1, &[gap, "--skip-gaps"]);
    site.run(VERIFY).expect(1, &[gap]);
    site.run(&format!("{SYNC} --skip-gaps"))
        .expect(0, &[gap, "committed 1 row"]);
    site.run(VERIFY)
        .expect(0, &["1 equal", "2 no longer in the topic"]);
}

#[test]
fn a_recreated_topic_stops_only_its_own_table_and_fails_the_comparison() {
    let site = Site::new(&[]);
    site.broker.topic("u", 2);
    site.produce("t", "a\nb\n");
    site.run(SYNC).expect(0, &[]);
    site.recreate(&[]);
    site.produce("t", "x\ny\nz\n");
    site.produce("u", "a\n");
    site.run("tables sync [tu] --warehouse lake --until-end")
        .expect(1, &["does not have its last records", "u: committed 1 row"]);
    site.run(VERIFY)
        .expect(1, &["offset 1 of partition 0 has other values"]);
}

#[test]
fn a_table_keeps_its_declared_columns_and_the_records_that_do_not_fit_them() {
    let site = Site::new(&[]);
    site.produce("t", "{\"id\": 1}\n");
    site.run(&format!("{SYNC} --columns id:long"))
        .expect(0, &[])
        .without("kafka_error");
    site.produce("t", "{\"id\": \"text\"}\nno JSON\n{}\n");
    site.run(SYNC)
        .expect(0, &["committed 3 rows, 2 of them with a kafka_error"]);
    site.run(VERIFY).expect(0, &["4 equal"]);
    site.produce("t", "{\"id\": \"text\"}\n{\"total\": \"text\"}\n");
    site.run(&format!("{SYNC} --columns total:double"))
        .expect(0, &["committed 2 rows, 2 of them with a kafka_error"]);
}

#[test]
fn a_copy_that_lacks_the_newest_rows_counts_as_truncated() {
    let site = Site::new(&[]);
    site.produce("t", "a\nb\n");
    site.run(SYNC).expect(0, &[]);
    let copied = site.run("consume t -e --output json").expect(0, &[]).stdout;
    site.produce("t", "c\n");
    site.run(SYNC).expect(0, &[]);
    site.recreate(&[]);
    site.workspace.write("copied", copied);
    site.run("produce t copied --input json").expect(0, &[]);
    site.run(SYNC).expect(1, &["partition 0 was truncated"]);
    site.run(&format!("{SYNC} --skip-gaps")).expect(0, &[]);
    site.produce("t", "x\n");
    site.run(SYNC).expect(0, &["committed 1 row"]);
}

#[test]
fn the_records_that_have_replaced_lost_ones_reach_the_table() {
    let site = Site::new(&[]);
    site.produce("t", &"kept\n".repeat(500));
    site.run(SYNC).expect(0, &[]);
    let copied = site.run("consume t -e --output json").expect(0, &[]).stdout;
    site.produce("t", &"lost\n".repeat(400));
    site.run(SYNC).expect(0, &[]);
    site.recreate(&[]);
    site.workspace.write("copied", copied);
    site.run("produce t copied --input json").expect(0, &[]);
    site.produce("t", &"new\n".repeat(450));
    site.run(&format!("{SYNC} --skip-gaps"))
        .expect(0, &["partition 0 was truncated", "committed 450 rows"]);
    site.run(SYNC).expect(0, &[]).without("committed");
}

#[test]
fn a_second_truncation_is_noticed_before_the_table_has_a_new_row() {
    let site = Site::new(&[]);
    let mut backups = Vec::new();
    for lines in ["a\n", "b\n", "c\n", "d\n"] {
        site.produce("t", lines);
        site.run(SYNC).expect(0, &[]);
        backups.push(site.run("consume t -e --output json").expect(0, &[]).stdout);
    }
    let restore = |backup: &str| {
        site.recreate(&[]);
        site.workspace.write("backup", backup);
        site.run("produce t backup --input json").expect(0, &[]);
    };
    restore(&backups[2]);
    site.run(&format!("{SYNC} --skip-gaps"))
        .expect(0, &["committed 0 rows"]);
    restore(&backups[0]);
    site.produce("t", "x\ny\nz\n");
    site.run(SYNC)
        .expect(1, &["it has other records before offset 3"]);
    site.run(&format!("{SYNC} --skip-gaps"))
        .expect(0, &["committed 3 rows"]);
}

#[tokio::test]
async fn a_truncation_is_noticed_if_an_aborted_record_has_replaced_the_last_row() {
    for policy in ["delete", "compact"] {
        let site = Site::new(&[]);
        let settings = [("cleanup.policy", policy), ("retention.ms", "-1")];
        site.recreate(&settings);
        for records in [&[("a", 1)][..], &[("b", 2), ("c", 3)]] {
            site.produce_keys(records);
            site.run(SYNC).expect(0, &[]);
        }
        site.recreate(&settings);
        site.produce_keys(&[("a", 1), ("x", 1)]);
        let client = site.broker.client(&[]).unwrap();
        let producer = client.producer(&[("transactional.id", "id")]).unwrap();
        producer.init_transactions().await.unwrap();
        producer.begin_transaction().unwrap();
        let aborted = ProducerRecord::new("aborted").key("c");
        producer.send("t", aborted).await.unwrap();
        producer.abort_transaction().await.unwrap();
        site.produce_keys(&[("y", 5)]);
        site.run(SYNC).expect(1, &["partition 0 was truncated"]);
        site.run(&format!("{SYNC} --skip-gaps"))
            .expect(0, &["committed 2 rows"]);
    }
}

#[test]
fn a_table_whose_last_record_was_compacted_reads_only_the_row_of_the_one_before() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let site = Site::new(&[
        ("allow.everyone.if.no.acl.found", "true"),
        ("authorizer.class.name", authorizer),
        ("log.cleaner.backoff.ms", "20"),
    ]);
    site.recreate(COMPACTED);
    site.produce_keys(&[("oldest", 8)]);
    site.run(SYNC).expect(0, &["committed 1 row"]);
    // A worker that read this file would fail.
    std::fs::remove_dir_all(site.workspace.path("lake/t/data")).unwrap();
    site.produce_keys(&[("kept", 9), ("replaced", 1)]);
    site.run(SYNC).expect(0, &["committed 2 rows"]);
    site.compact_offset(2);
    let mut copy = site.workspace.command("cp", "-r lake lake-before");
    assert!(copy.status().unwrap().success());
    site.run(SYNC).expect(0, &["committed"]);

    // A worker that may not read the cleanup policy assumes compaction.
    std::fs::remove_dir_all(site.workspace.path("lake")).unwrap();
    std::fs::rename(
        site.workspace.path("lake-before"),
        site.workspace.path("lake"),
    )
    .unwrap();
    site.run("acls --add --allow-principal User:ANONYMOUS --operation Read --topic t")
        .expect(0, &[]);
    site.run(VERIFY).expect(3, &["needs DescribeConfigs"]);
    site.run(SYNC).expect(0, &["committed"]);
}

#[test]
fn an_unreadable_row_stops_a_compacted_table_which_then_continues_at_its_offsets() {
    let site = Site::new(&[("log.cleaner.backoff.ms", "20")]);
    site.recreate(COMPACTED);
    site.produce_keys(&[("kept", 9), ("replaced", 1)]);
    site.run(SYNC).expect(0, &["committed 2 rows"]);
    site.compact_offset(1);
    let mut damage = site
        .workspace
        .command("find", "lake/t/data -type f -exec truncate -s 4 {} +");
    assert!(damage.status().unwrap().success());
    let gap = "partition 0 cannot be compared with the table";
    site.run(SYNC)
        .expect(1, &[gap, ".parquet cannot be read", "--skip-gaps"]);
    // Passing a truncation would need that file too.
    site.run(&format!("{SYNC} --skip-gaps"))
        .expect(0, &[gap, "committed"]);
}

#[test]
fn a_compacted_table_continues_after_the_schema_of_its_rows_was_deleted() {
    let site = Site::new(&[
        ("log.cleaner.backoff.ms", "20"),
        ("milena.registry.enable", "true"),
        ("milena.registry.listener", "127.0.0.1:0"),
    ]);
    site.recreate(COMPACTED);
    site.workspace.write("t-value.avsc", r#""long""#);
    site.run("schemas register t-value.avsc").expect(0, &[]);
    site.workspace
        .write("record", r#"{"key": "kept", "value": 7, "timestamp": 9}"#);
    site.run("produce t record --input json --value-schema")
        .expect(0, &[]);
    site.produce_keys(&[("replaced", 1)]);
    site.run(SYNC)
        .expect(0, &["committed 2 rows"])
        .without("kafka_error");
    site.compact_offset(1);
    site.run("schemas delete t-value").expect(0, &[]);
    site.run("schemas delete t-value --permanent")
        .expect(0, &[]);
    site.run(SYNC).expect(0, &["committed"]);
}

#[test]
fn a_warehouse_keeps_its_file_scheme_and_opens_without_it() {
    let site = Site::new(&[]);
    site.produce("t", "a\n");
    let url = format!("file://{}", site.workspace.path("lake").display());
    site.run(&format!("tables sync t --warehouse {url} --until-end"))
        .expect(0, &["committed 1 row"]);
    let metadata = site.workspace.path("lake/t/metadata/v1.metadata.json");
    let metadata = std::fs::read_to_string(metadata).expect("the metadata");
    assert!(metadata.contains(&url), "{metadata}");
    site.produce("t", "b\n");
    site.run(SYNC).expect(0, &["committed 1 row"]);
    site.run(VERIFY).expect(0, &["2 equal"]);
}

#[test]
fn a_rehearsing_broker_writes_no_table() {
    let workspace = Workspace::new();
    let lake = workspace.path("lake");
    let warehouse = format!("milena.tables.warehouse={}", lake.display());
    let settings = [&*warehouse, "milena.tier.read.only=true"];
    let log = Server::start(&workspace.path(""), &settings).stop();
    assert!(log.contains("writes no Iceberg tables"), "{log}");
    assert!(!lake.exists());
}

#[test]
fn a_schema_id_without_a_registry_stops_the_table_after_the_records_before_it() {
    let site = Site::new(&[]);
    site.produce("t", "a\n\0\0\0\0\x01b\n");
    site.run(SYNC)
        .expect(1, &["committed 1 row", "there is no registry", "--raw"]);
    site.run(&format!("{SYNC} --raw"))
        .expect(0, &["committed 1 row"]);
    site.run(VERIFY).expect(0, &["2 equal"]);
}

#[test]
fn only_the_registry_can_say_that_a_schema_does_not_exist() {
    let address = "127.0.0.1:0";
    let site = Site::new(&[
        ("milena.registry.enable", "true"),
        ("milena.registry.listener", address),
    ]);
    site.workspace.write(
        "records",
        b"\0\0\0\0\x01a\n\0\xff\xff\xff\xffb\n\0\0\0\0\0c\n",
    );
    site.run("produce t records").expect(0, &[]);
    let url = format!(
        "http://{}/wrong",
        site.broker.registry_address().expect("a registry")
    );
    site.run(&format!("{SYNC} --registry {url}"))
        .expect(1, &["the schema registry has failed"])
        .without("committed");
    site.run(SYNC).expect(0, &["committed 3 rows"]);
}

#[test]
fn limits_stop_only_the_tables_that_reach_them() {
    let site = Site::new(&[
        ("milena.registry.enable", "true"),
        ("milena.registry.listener", "127.0.0.1:0"),
    ]);
    let properties = Vec::from_iter((0..2_000).map(|number| format!(r#""p{number}":{{}}"#)));
    site.workspace.write(
        "t-value.json",
        format!(r#"{{"properties":{{{}}}}}"#, properties.join(",")),
    );
    site.run("schemas register t-value.json").expect(0, &[]);
    site.workspace.write("record", "{}\n");
    site.run("produce t record --value-schema").expect(0, &[]);
    for number in 0..10 {
        site.broker.topic(&format!("t{number}"), 1);
    }
    let outcome = site
        .run("tables sync t.* --warehouse lake --until-end --memory 4")
        .expect(
            1,
            &["t: a record's schema would give the table 2012 columns"],
        );
    // The memory suffices for eight tables at a time.
    assert!((0..10).all(|number| outcome.stdout.contains(&format!("t{number}: committed"))));
}

#[test]
fn invalid_settings_are_named_and_create_nothing() {
    let site = Site::new(&[]);
    site.workspace.write("typo", "url=http://catalog\n");
    site.workspace.write("token", "token=secret-value\n");
    for (options, message) in [
        ("--columns id:text", "unknown type"),
        ("--lake-config typo", "did you mean uri?"),
        ("--lake-config token", "needs its `uri`"),
        ("--commit-interval 2h", "at most 1h"),
    ] {
        site.run(&format!("{SYNC} {options}"))
            .expect(1, &[message])
            .without("secret-value");
    }
    site.run("tables sync t --warehouse s3://key:secret-value@bucket/a")
        .expect(1, &["bucket"])
        .without("secret-value");
    site.run("tables sync t --warehouse s3:/bucket")
        .expect(1, &["s3://BUCKET/PATH"]);
    site.run("configs --alter --topic t --add-config milena.table.enable=true")
        .expect(1, &["needs milena.tables.warehouse"]);
    assert!(!site.workspace.path("lake").exists());
}

/// The comparison converts each record anew, so it fails if a value now maps to another column.
#[cfg(target_os = "linux")]
#[test]
fn the_tables_of_the_first_release_keep_their_mapping_and_continue() {
    const TABLES: &str = "avro protobuf json plain --warehouse /proc/self/cwd/lake";
    let mut workspace = Workspace::new();
    let mut unpack = Command::new("tar");
    unpack
        .args(["-xzf", "tests/fixtures/tables-1.tar.gz", "-C"])
        .arg(workspace.path(""));
    assert!(unpack.status().expect("tar is installed").success());
    let server = workspace.start("server.properties");
    workspace.set(&format!(
        "MILENA_BOOTSTRAP_SERVER={}",
        server.address("PLAINTEXT")
    ));
    workspace
        .run("configs --describe --topic plain")
        .expect(0, &["milena.table.columns=id:long"]);
    let verify = |count: u32| {
        let compared = workspace
            .run(&format!("tables verify {TABLES}"))
            .expect(0, &[]);
        assert_eq!(
            compared.stdout.matches(&format!(": {count} equal")).count(),
            4,
            "{}",
            compared.stdout
        );
    };
    let schemas = || {
        let directory = workspace.path("lake/avro/metadata");
        let version = std::fs::read_to_string(directory.join("version-hint.text")).expect("a hint");
        let json =
            std::fs::read(directory.join(format!("v{version}.metadata.json"))).expect("a version");
        serde_json::from_slice::<serde_json::Value>(&json).expect("JSON")["schemas"].take()
    };
    verify(60);
    let before = schemas();
    workspace
        .run(&format!("tables sync {TABLES} --until-end"))
        .expect(0, &[]);
    verify(90);
    assert_eq!(schemas(), before);
}
