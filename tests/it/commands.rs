//! Runs the client commands of the binary against a broker and compares their output as text.

use std::io::Write as _;
use std::process::{Command, Stdio};

use expect_test::{Expect, expect};
use tempfile::{TempDir, tempdir};

use crate::binary::Server;

/// A broker process against which commands are run.
pub(crate) struct Cluster {
    server: Server,
    pub(crate) dir: TempDir,
}

impl Cluster {
    pub(crate) fn start() -> Cluster {
        Cluster::start_with("node.id=1")
    }

    pub(crate) fn start_with(setting: &str) -> Cluster {
        Cluster::start_with_all(&[setting])
    }

    pub(crate) fn start_with_all(settings: &[&str]) -> Cluster {
        let dir = tempdir().expect("a directory");
        let server = Server::start(dir.path(), settings);
        Cluster { server, dir }
    }

    /// Returns the broker's address.
    pub(crate) fn address(&self) -> String {
        self.server.address("PLAINTEXT").to_string()
    }

    pub(crate) fn registry_url(&self) -> &str {
        let (_, rest) = self
            .server
            .ready
            .split_once("registry at ")
            .expect("a registry");
        rest.split(',').next().expect("a URL")
    }

    /// Returns the console's address, from the line that the broker logs when it is ready.
    pub(crate) fn console_address(&self) -> &str {
        let (_, rest) = self
            .server
            .ready
            .split_once("console at http://")
            .expect("a console");
        rest.split(['/', ',', ' ', '\n'])
            .next()
            .expect("an address")
    }

    /// Runs a command line. Returns its exit code, standard output and standard error.
    pub(crate) fn run(&self, line: &str) -> (Option<i32>, String, String) {
        let address = self.server.address("PLAINTEXT").to_string();
        let output = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(line.split_whitespace())
            .args(["--bootstrap-server", &address])
            .current_dir(self.dir.path())
            .output()
            .expect("run the command");
        let text = |bytes: Vec<u8>| {
            let text = String::from_utf8(bytes).expect("text");
            text.replace(&address, "BROKER")
        };
        let status = output.status.code();
        (status, text(output.stdout), text(output.stderr))
    }

    /// Runs a command with `input` on its standard input and asserts that it succeeds.
    pub(crate) fn feed(&self, line: &str, input: &str) {
        let address = self.server.address("PLAINTEXT").to_string();
        let mut child = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(line.split_whitespace())
            .args(["--bootstrap-server", &address])
            .stdin(Stdio::piped())
            .spawn()
            .expect("run the command");
        let mut stdin = child.stdin.take().expect("piped");
        stdin.write_all(input.as_bytes()).expect("write the input");
        drop(stdin);
        assert!(
            child.wait().expect("wait for the process").success(),
            "{line}"
        );
    }

    /// Runs a command, asserts that it succeeds and returns its output.
    pub(crate) fn output(&self, line: &str) -> String {
        let (status, output, errors) = self.run(line);
        assert_eq!(status, Some(0), "{line}: {errors}");
        output
    }

    /// Compares the output and exit codes of the command lines with `expected`.
    fn check(&self, lines: &[&str], expected: &Expect) {
        let transcript = lines.iter().map(|line| {
            let (status, output, errors) = self.run(line);
            let status = match status {
                Some(0) => String::new(),
                status => format!("[status {}]\n", status.unwrap_or(-1)),
            };
            format!("$ milena {line}\n{output}{errors}{status}")
        });
        expected.assert_eq(&transcript.collect::<String>());
    }
}

#[test]
fn topics_are_created_described_altered_and_deleted() {
    let cluster = Cluster::start();
    let described = "topics --describe --topic letters";
    let created = "topics --create --topic letters --partitions 3 --config retention.ms=60000";
    cluster.check(
        &[
            created,
            created,
            &format!("{created} --if-not-exists"),
            "topics --alter --topic letters --partitions 4",
            "topics --alter --topic letters --partitions 2",
            "topics --describe --topic leters",
            "topics",
        ],
        &expect![[r#"
            $ milena topics --create --topic letters --partitions 3 --config retention.ms=60000
            Created topic letters.
            $ milena topics --create --topic letters --partitions 3 --config retention.ms=60000
            milena: Topic 'letters' already exists. (TopicAlreadyExists)
            [status 1]
            $ milena topics --create --topic letters --partitions 3 --config retention.ms=60000 --if-not-exists
            $ milena topics --alter --topic letters --partitions 4
            $ milena topics --alter --topic letters --partitions 2
            milena: letters: The topic letters currently has 4 partition(s); 2 would not be an increase. (InvalidPartitions)
            [status 1]
            $ milena topics --describe --topic leters
            milena: topic `leters` does not exist; did you mean `letters`?
            [status 1]
            $ milena topics
            letters
        "#]],
    );
    let lines = cluster.output(described);
    let mut lines = lines.lines();
    let first = lines.next().unwrap_or_default();
    assert!(first.starts_with("Topic: letters\tTopicId: "), "{first}");
    assert!(first.contains("\tPartitionCount: 4\tReplicationFactor: 1\t"));
    assert!(first.contains("retention.ms=60000"), "{first}");
    let expected =
        "\tTopic: letters\tPartition: 0\tLeader: 1\tReplicas: 1\tIsr: 1\tElr: \tLastKnownElr: ";
    assert_eq!(lines.next(), Some(expected));
    let (status, output, note) = cluster.run("topics --delete --topic letters");
    assert_eq!((status, &*output), (Some(0), ""));
    assert!(
        note.ends_with(", run: milena topics undelete letters\n"),
        "{note}"
    );
    cluster.check(
        &["topics --list"],
        &expect![[r#"
            $ milena topics --list
        "#]],
    );
}

#[test]
fn produce_and_consume_convert_between_lines_and_records() {
    let cluster = Cluster::start_with("group.initial.rebalance.delay.ms=0");
    cluster.output("topics --create --topic letters");
    let keyed = "produce --topic letters --reader-property parse.key=true --reader-property key.separator=:";
    cluster.feed(keyed, "prague:dear Milena\nvienna:yours\n");
    cluster.feed("produce --topic letters --compression-codec --sync", "F.\n");
    let read = "consume --topic letters --from-beginning --max-messages";
    cluster.check(
        &[
            &format!(
                "{read} 3 --formatter-property print.key=true --formatter-property key.separator=:"
            ),
            &format!("{read} 2 --group readers"),
            &format!("{read} 1 --group readers"),
            "consume --topic leters",
        ],
        &expect![[r#"
            $ milena consume --topic letters --from-beginning --max-messages 3 --formatter-property print.key=true --formatter-property key.separator=:
            prague:dear Milena
            vienna:yours
            null:F.
            Processed a total of 3 messages
            $ milena consume --topic letters --from-beginning --max-messages 2 --group readers
            dear Milena
            yours
            Processed a total of 2 messages
            $ milena consume --topic letters --from-beginning --max-messages 1 --group readers
            F.
            Processed a total of 1 messages
            $ milena consume --topic leters
            milena: topic `leters` does not exist; did you mean `letters`?
            [status 1]
        "#]],
    );
    let json = cluster.output(&format!("{read} 1 --output json"));
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(
        (&json["key"], &json["offset"]),
        (&"prague".into(), &0.into())
    );
}

#[test]
fn configurations_are_shown_and_changed() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters");
    cluster.check(
        &[
            "configs --alter --topic letters --add-config retention.ms=5,cleanup.policy=[delete,compact]",
            "configs --describe --topic letters",
            "configs --alter --topic letters --delete-config retention.ms,cleanup.policy",
            "configs --describe --entity-type topics",
            "configs --alter --topic letters --add-config retentionms=5",
            "configs --alter --broker-defaults --add-config message.max.bytes=2000000",
            "configs --describe --entity-type brokers",
            "configs --describe --topic leters",
        ],
        &expect![[r#"
            $ milena configs --alter --topic letters --add-config retention.ms=5,cleanup.policy=[delete,compact]
            Completed updating config for topic letters.
            $ milena configs --describe --topic letters
            Dynamic configs for topic letters are:
              cleanup.policy=delete,compact sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:cleanup.policy=delete,compact, DEFAULT_CONFIG:log.cleanup.policy=delete}
              retention.ms=5 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.ms=5}
            $ milena configs --alter --topic letters --delete-config retention.ms,cleanup.policy
            Completed updating config for topic letters.
            $ milena configs --describe --entity-type topics
            Dynamic configs for topic letters are:
            $ milena configs --alter --topic letters --add-config retentionms=5
            milena: Unknown topic config name: retentionms (InvalidConfig)
            [status 1]
            $ milena configs --alter --broker-defaults --add-config message.max.bytes=2000000
            Completed updating default config for brokers in the cluster.
            $ milena configs --describe --entity-type brokers
            Dynamic configs for broker 1 are:
            Default configs for brokers in the cluster are:
              message.max.bytes=2000000 sensitive=false synonyms={DYNAMIC_DEFAULT_BROKER_CONFIG:message.max.bytes=2000000}
            $ milena configs --describe --topic leters
            milena: topic `leters` does not exist; did you mean `letters`?
            [status 1]
        "#]],
    );
}

#[test]
fn groups_are_listed_described_reset_and_deleted() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters --partitions 2");
    cluster.check(
        &[
            "groups --reset-offsets --group readers --topic letters --to-earliest",
            "groups --reset-offsets --group readers --topic letters --to-offset 7 --execute",
            "groups --list --state --type",
            "groups --describe --group readers",
            "groups --describe --group readers --state",
            "groups --describe --group nobody",
            "groups --delete-offsets --group readers --topic letters:0",
            "groups --reset-offsets --group readers --all-topics --to-latest --export --dry-run",
            "groups --delete --group readers --group nobody",
            "groups",
        ],
        &expect![[r#"
            $ milena groups --reset-offsets --group readers --topic letters --to-earliest

            GROUP           TOPIC           PARTITION  NEW-OFFSET
            readers         letters         0          0
            readers         letters         1          0
            dry run: nothing was changed; add --execute to commit these offsets
            $ milena groups --reset-offsets --group readers --topic letters --to-offset 7 --execute

            GROUP           TOPIC           PARTITION  NEW-OFFSET
            readers         letters         0          0
            readers         letters         1          0
            note: offset 7 is outside the range of letters-0 (0 to 0); using 0
            note: offset 7 is outside the range of letters-1 (0 to 0); using 0
            $ milena groups --list --state --type
            GROUP                     TYPE                 STATE
            readers                   Classic              Empty
            $ milena groups --describe --group readers

            GROUP           TOPIC           PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG             CONSUMER-ID     HOST            CLIENT-ID
            readers         letters         0          0               0               0               -               -               -
            readers         letters         1          0               0               0               -               -               -

            Consumer group 'readers' has no active members.
            $ milena groups --describe --group readers --state

            GROUP           COORDINATOR (ID)          ASSIGNMENT-STRATEGY  STATE                #MEMBERS
            readers         BROKER  (1)      -                    Empty                0

            Consumer group 'readers' has no active members.
            $ milena groups --describe --group nobody
            milena: group nobody: Group nobody not found. (GroupIdNotFound)
            [status 1]
            $ milena groups --delete-offsets --group readers --topic letters:0
            Request succeeded for deleting offsets from group readers.

            TOPIC           PARTITION  STATUS
            letters         0          Successful
            $ milena groups --reset-offsets --group readers --all-topics --to-latest --export --dry-run
            letters,1,0
            $ milena groups --delete --group readers --group nobody
            Deletion of requested consumer groups ('readers') was successful.
            milena: group nobody: Group nobody not found. (GroupIdNotFound)
            [status 1]
            $ milena groups
        "#]],
    );
}

#[test]
fn a_dry_run_deletes_no_group_and_no_offset() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters");
    for command in ["groups --group g", "share-groups --group s"] {
        cluster.output(&format!(
            "{command} --reset-offsets --topic letters --to-earliest --execute"
        ));
        for action in ["--delete", "--delete-offsets --topic letters"] {
            let (status, _, errors) = cluster.run(&format!("{command} {action} --dry-run"));
            assert_eq!(status, Some(1));
            assert_eq!(
                errors,
                "milena: --dry-run applies only with --reset-offsets\n"
            );
        }
        assert!(cluster.output(command).contains("letters"));
        let (_, _, errors) = cluster.run(&format!("{command} --state Stable"));
        assert!(
            errors.contains("--state takes a value only with --list"),
            "{errors}"
        );
        let deleted = cluster.output(&format!(
            "{command} --delete-offsets --topic letters --output json"
        ));
        let deleted: serde_json::Value = serde_json::from_str(&deleted).unwrap();
        assert_eq!(deleted[0]["STATUS"], "Successful");
    }
}

#[test]
fn a_reset_that_fails_for_one_group_shows_the_groups_that_it_has_changed() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic t");
    let reset = "--reset-offsets --topic t --to-earliest --execute --export";
    cluster.output(&format!("groups --group b {reset}"));
    let (status, output, errors) =
        cluster.run(&format!("share-groups --group a --group b {reset}"));
    assert_eq!((status, output.as_str()), (Some(1), "a,t,0,0\n"));
    assert!(errors.contains("group b: "), "{errors}");
}

#[test]
fn a_reset_to_a_time_before_1970_selects_the_first_record() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic t");
    cluster.feed("produce --topic t", "one\n");
    for target in [
        "--to-datetime 1969-12-31T23:59:59.999",
        "--by-duration P99999D",
    ] {
        let reset = format!("groups --reset-offsets --group g --topic t --export {target}");
        assert_eq!(cluster.output(&reset), "t,0,0\n");
    }
}

#[test]
fn a_command_that_would_ignore_a_selection_changes_nothing() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic a");
    cluster.output("topics --create --topic b");
    std::fs::write(cluster.dir.path().join("offsets.csv"), "a,0,0\n").expect("write");
    let alter = "configs --alter --add-config";
    let surplus = "takes one --entity-name or --entity-default";
    let several = "more than one entity";
    let reset = "groups --reset-offsets --group g --from-file offsets.csv --execute";
    for (line, expected) in [
        (
            format!("{alter} retention.ms=5 --entity-type topics --entity-name a --entity-name b"),
            surplus,
        ),
        (
            format!(
                "{alter} log.retention.ms=5 --entity-type brokers --entity-name 1 --entity-default"
            ),
            surplus,
        ),
        (
            format!(
                "{alter} producer_byte_rate=5 --entity-type users --entity-default --entity-name u"
            ),
            surplus,
        ),
        (
            format!("{alter} producer_byte_rate=5 --broker 1 --user-defaults"),
            several,
        ),
        (
            format!("{alter} producer_byte_rate=5 --entity-type topics --entity-name a --user u"),
            several,
        ),
        (
            format!("{alter} producer_byte_rate=5 --user u --entity-type users --entity-name v"),
            several,
        ),
        (
            format!("{alter} retention.ms=5 --topic a --broker 1"),
            several,
        ),
        (
            format!("{alter} retention.ms=5 --topic a --delete-config retention.ms"),
            "both set and deleted",
        ),
        (
            format!("{alter} SCRAM-SHA-256=[password=p] --user u --add-config-file f"),
            "cannot be combined",
        ),
        (format!("{reset} --topic b"), "--topic does not select"),
        (
            "acls --add --allow-principal User:u --producer --topic a --group g".to_owned(),
            "needs no operation on a",
        ),
        (
            "consume --topic a --until-end --output json --value-deserializer Long".to_owned(),
            "do not apply to --output json",
        ),
    ] {
        let (status, _, errors) = cluster.run(&line);
        assert_eq!(status, Some(1), "{line}");
        assert!(errors.contains(expected), "{line}: {errors}");
    }
    for entities in ["topics", "brokers", "users"] {
        let described = cluster.output(&format!("configs --describe --entity-type {entities}"));
        assert!(!described.contains("=5"), "{described}");
    }
    assert_eq!(cluster.output("groups --list"), "");
    cluster.output(&format!("{reset} --topic a"));
    assert_eq!(cluster.output("groups --list"), "g\n");
}

#[test]
fn changes_and_dry_runs_report_their_result_in_the_chosen_format() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic a");
    // The broker would refuse to remove its only voter.
    let removed = cluster.output("quorum remove-controller -i 1 --dry-run");
    assert_eq!(removed, "DRY RUN of removing controller 1\n");
    for (line, field, expected) in [
        (
            "configs --topic a --add-config retention.ms=5",
            "updated",
            "topic a",
        ),
        (
            "configs --entity-t users --entity-n u --add-config producer_byte_rate=5",
            "updated",
            "user-principal 'u'",
        ),
        (
            "features upgrade --feature group.version=1 --dry-run",
            "feature",
            "group.version",
        ),
        (
            "quorum remove-controller -i 1 --unregister --dry-run",
            "dryRun",
            "removing and unregistering",
        ),
    ] {
        let printed = cluster.output(&format!("{line} --output json"));
        let result: serde_json::Value = serde_json::from_str(&printed).expect(line);
        assert_eq!(result[field], expected, "{line}");
    }
}

#[test]
fn offsets_are_listed_and_records_deleted() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters --partitions 3");
    cluster.check(
        &[
            "offsets --topic letters",
            "offsets --topic-partitions letters:1-,nothing --time earliest",
            "offsets --topic parcels",
            "delete-records --topic letters --partition 1",
            "delete-records --topic letters --partition 1 --offset 9",
        ],
        &expect![[r#"
            $ milena offsets --topic letters
            letters:0:0
            letters:1:0
            letters:2:0
            $ milena offsets --topic-partitions letters:1-,nothing --time earliest
            letters:1:0
            letters:2:0
            $ milena offsets --topic parcels
            milena: no partitions match
            [status 1]
            $ milena delete-records --topic letters --partition 1
            Executing records delete operation
            Records delete operation completed:
            partition: letters-1	low_watermark: 0
            $ milena delete-records --topic letters --partition 1 --offset 9
            Executing records delete operation
            Records delete operation completed:
            milena: letters-1: the offset is outside the range of the partition's log (OffsetOutOfRange)
            [status 1]
        "#]],
    );
}

#[test]
fn cluster_inspection_commands_print_the_expected_output() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters");
    cluster.check(
        &[
            "elect-leaders --election-type preferred --topic letters --partition 0",
            "elect-leaders --election-type preferred --topic letters --partition 7",
            "transactions list",
            "transactions describe --transactional-id nobody",
            "transactions find-hanging --topic letters",
            "shell ls /",
            "shell ls /brokers/topics",
            "shell cat /brokers/topics/letters/partitions/0",
            "shell cat /brokers/ids/2",
        ],
        &expect![[r#"
            $ milena elect-leaders --election-type preferred --topic letters --partition 0
            Valid replica already elected for partitions letters-0
            $ milena elect-leaders --election-type preferred --topic letters --partition 7
            milena: letters-7: There is no such partition. (UnknownTopicOrPartition)
            [status 1]
            $ milena transactions list
            TransactionalId	Coordinator	ProducerId	TransactionState	
            $ milena transactions describe --transactional-id nobody
            milena: the transactional id does not exist (TransactionalIdNotFound)
            [status 1]
            $ milena transactions find-hanging --topic letters
            Topic	Partition	ProducerId	ProducerEpoch	CoordinatorEpoch	StartOffset	LastTimestamp	Duration(min)	
            $ milena shell ls /
            brokers
            cluster
            config
            controller
            features
            groups
            $ milena shell ls /brokers/topics
            __transaction_state
            letters
            $ milena shell cat /brokers/topics/letters/partitions/0
            {"isr":[1],"leader":1,"leaderEpoch":0,"replicas":[1]}
            $ milena shell cat /brokers/ids/2
            milena: /brokers/ids/2 does not exist
            [status 1]
        "#]],
    );
    assert!(
        cluster
            .output("features describe")
            .contains("FinalizedVersionLevel: 4.4-IV2")
    );
    assert!(
        cluster
            .output("quorum describe --status")
            .contains("LeaderId:               1\n")
    );
    let versions = cluster.output("broker-api-versions");
    assert!(
        versions.contains("\tCreateTopics(19): 2 to 7 [usable: 7],\n"),
        "{versions}"
    );
    let dirs = cluster.output("log-dirs --describe --topic-list letters");
    assert!(
        dirs.ends_with("}\n") && dirs.contains(r#""partition":"letters-0""#),
        "{dirs}"
    );
}

#[test]
fn topics_are_described_as_json() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters");
    let described = cluster.output("topics --describe --output json");
    let described: serde_json::Value = serde_json::from_str(&described).expect("JSON");
    assert_eq!(described[0]["topic"], "letters");
    assert_eq!(described[0]["partitions"][0]["leader"], 1);
}

#[test]
fn mistyped_commands_and_removed_options_get_a_hint() {
    let transcript = |line: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(line.split_whitespace())
            .output()
            .expect("run the command");
        let errors = String::from_utf8(output.stderr).expect("text");
        format!(
            "$ milena {line}\n{errors}[status {}]\n",
            output.status.code().unwrap_or(-1)
        )
    };
    let lines = [
        "topcis --list",
        "topics --list --zookeeper localhost:2181",
        "consume --whitelist orders",
    ];
    let transcript: String = lines.into_iter().map(transcript).collect();
    expect![[r#"
        $ milena topcis --list
        milena: unknown command topcis; did you mean milena topics?
        [status 1]
        $ milena topics --list --zookeeper localhost:2181
        milena: --zookeeper: ZooKeeper is not used; pass a broker address with --bootstrap-server HOST:9092
        [status 1]
        $ milena consume --whitelist orders
        milena: --whitelist: use --include
        [status 1]
    "#]].assert_eq(&transcript);
}

#[test]
fn a_symlink_named_like_a_kafka_script_runs_that_command() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters");
    let link = cluster.dir.path().join("kafka-topics.sh");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_milena"), &link).expect("a link");
    let address = cluster.server.address("PLAINTEXT").to_string();
    let output = Command::new(link)
        .args(["--list", "--bootstrap-server", &address])
        .output()
        .expect("run the command");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "letters\n");
}
