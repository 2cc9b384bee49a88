//! `milena redrive`, also when its runs are interrupted.

use milena::model::ErrorCode;
use milena::testing::{RequestFailure, TestBroker};

use crate::workspace::{Outcome, Workspace};

const SEND: &str = "redrive dlq --execute";

struct Office {
    workspace: Workspace,
    broker: TestBroker,
}

impl Office {
    fn new() -> Office {
        let broker = TestBroker::start();
        broker.topic_with("jobs", 2, &[("max.message.bytes", "1000")]);
        broker.topic("dlq", 1);
        let mut workspace = Workspace::new();
        workspace.set(&format!(
            "MILENA_BOOTSTRAP_SERVER={}",
            broker.bootstrap_servers()
        ));
        Office { workspace, broker }
    }

    fn run(&self, line: &str) -> Outcome {
        self.workspace.run(line)
    }

    /// Writes letters from partition 1 of `jobs`, each with an offset and the JSON of its value.
    fn write(&self, prefix: &str, letters: &[(i64, &str)]) {
        let line = |(offset, value): &(i64, &str)| {
            let origin = format!(
                r#""{prefix}topic":"jobs","{prefix}partition":"1","{prefix}offset":"{offset}""#
            );
            format!(r#"{{"value":{value},"headers":{{{origin},"trace":"t"}}}}"#)
        };
        self.workspace.write(
            "letters",
            Vec::from_iter(letters.iter().map(line)).join("\n"),
        );
        self.run("produce dlq letters --input json").expect(0, &[]);
    }

    fn jobs(&self) -> String {
        self.run("consume jobs -e --fields partition,value")
            .expect(0, &[])
            .stdout
    }

    fn fail(&self, failure: RequestFailure) {
        self.broker
            .faults()
            .fail(failure.on_topic("jobs"))
            .expect("valid");
    }
}

#[test]
fn a_copy_of_the_topic_keeps_its_sent_letters_and_another_topic_starts_afresh() {
    let office = Office::new();
    office.write("__connect.errors.", &[(0, r#"{"n":1}"#), (1, r#"{"n":2}"#)]);
    office
        .run(&format!("{SEND} --where n=1"))
        .expect(0, &["Sent 1 letter"]);
    let recreate = || {
        office.run("topics delete dlq --yes").expect(0, &[]);
        office.broker.topic("dlq", 1);
    };
    let copied = office.run("consume dlq -e --output json").stdout;
    office.workspace.write("copied", copied);
    recreate();
    office.run("produce dlq copied --input json").expect(0, &[]);
    office
        .run(SEND)
        .expect(0, &["Sent 1 letter", "left out: 1"]);
    recreate();
    office.write("__connect.errors.", &[(2, r#"{"n":3}"#), (3, r#"{"n":4}"#)]);
    office.run(SEND).expect(0, &["Sent 2 letters"]);
}

#[test]
fn a_preview_writes_nothing_and_filtered_runs_send_each_letter_once() {
    let office = Office::new();
    office.write("__connect.errors.", &[(0, r#"{"n":1}"#), (1, r#"{"n":2}"#)]);
    office
        .run("redrive dlq")
        .expect(0, &["Would send 2 letters back to jobs", "Every group"]);
    office.run("topics list").expect(0, &[]).without("_redrive");
    office
        .run(&format!("{SEND} --where n=2"))
        .expect(0, &["Sent 1 letter back to jobs"]);
    office
        .run(SEND)
        .expect(0, &["Sent 1 letter", "left out: 1"]);
    office.run(SEND).expect(0, &["Sent no letters"]);
    assert_eq!(office.jobs(), "1\t{\"n\":2}\n1\t{\"n\":1}\n");
    let headers = office.run("consume jobs -e -n 1 --fields headers").stdout;
    assert_eq!(
        headers,
        "[[\"trace\",\"t\"],[\"__redrive.source\",\"dlq-0@1\"]]\n"
    );
}

#[test]
fn a_missing_value_is_read_from_the_original_and_a_bad_letter_stops_no_other() {
    let office = Office::new();
    office.workspace.write("original", "original");
    office.run("produce jobs original -p 1").expect(0, &[]);
    let large = format!("\"{}\"", "x".repeat(2_000));
    office.write(
        "__dlq.errors.",
        &[(0, "null"), (7, "null"), (0, &large), (0, "\"copied\"")],
    );
    office.write("unknown.", &[(0, "1")]);
    let reasons = [
        "offset 1: it has no key or value",
        "offset 2: jobs-1 rejects it",
        "offset 4: its headers name no",
        "3 letters cannot be sent",
    ];
    office.run(SEND).expect(1, &reasons);
    assert_eq!(office.jobs(), "1\toriginal\n1\toriginal\n1\tcopied\n");
}

#[test]
fn a_round_with_an_unknown_outcome_is_completed_without_duplicates() {
    for (is_stored, may_read) in [(false, true), (true, true), (true, false)] {
        let office = Office::new();
        office.write("__dlq.errors.", &[(0, "1"), (1, "2")]);
        let failure = RequestFailure::new("Produce", ErrorCode::UnknownServerError);
        office.fail(if is_stored {
            failure.after_applying()
        } else {
            failure
        });
        office.run(SEND).expect(1, &["Repeat the command"]);
        if !may_read {
            office.fail(RequestFailure::new(
                "Fetch",
                ErrorCode::TopicAuthorizationFailed,
            ));
        }
        office
            .run(SEND)
            .expect(0, &["interrupted run that were completed first: 2"]);
        assert_eq!(office.jobs(), "1\t1\n1\t2\n");
    }
}

#[test]
fn an_interrupted_round_for_a_forbidden_topic_does_not_block_later_runs() {
    let office = Office::new();
    office.write("__dlq.errors.", &[(0, "1")]);
    let failure = |error| RequestFailure::new("Produce", error);
    office.fail(failure(ErrorCode::UnknownServerError));
    office.run(SEND).expect(1, &["Repeat the command"]);
    office.fail(failure(ErrorCode::TopicAuthorizationFailed).times(2));
    office.run(SEND).expect(1, &["1 letter cannot be sent"]);
    office.run(SEND).expect(0, &["Sent 1 letter"]);
}
