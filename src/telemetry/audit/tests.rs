//! Tests of the audit log, from an event to its line in a file.

use std::fs;

use serde_json::{Value, json};

use super::*;
use milena_wire::model::BrokerId;

struct Fixture {
    log: AuditLog,
    writer: AuditWriter,
    metrics: Metrics,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new(bytes_max: u64) -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let file = AuditFile {
            path,
            bytes_max,
            backups: 2,
        };
        let metrics = Metrics::default();
        let types = vec![EventType::Change, EventType::Login, EventType::Denial];
        let (log, writer) = AuditLog::new(1, types, Some(file), &metrics, || Timestamp(0));
        Fixture {
            log,
            writer,
            metrics,
            directory,
        }
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap()
    }

    fn summarize(&mut self) -> Vec<Value> {
        self.writer.write_queued(true);
        let text = self.text("audit.log");
        text.lines()
            .map(|it| serde_json::from_str(it).unwrap())
            .collect()
    }

    fn has_problem(&self) -> bool {
        let problems = self.metrics.problems.current(BrokerId(1), Timestamp(0));
        problems.iter().any(|it| it.is(Kind::AuditLog))
    }
}

fn event(kind: EventType, outcome: Outcome, resource: impl ToString) -> Event {
    let resource = resource.to_string();
    Event {
        kind,
        outcome,
        resource,
        ..Event::default()
    }
}

#[test]
fn repetitions_are_counted_but_every_change_has_its_line() {
    let mut fixture = Fixture::new(u64::MAX);
    for offset in 0..100 {
        fixture
            .log
            .record(&event(EventType::Denial, Outcome::Denied, "denied"));
        fixture
            .log
            .record(&event(EventType::Change, Outcome::Success, "changed"));
        fixture
            .log
            .record(&event(EventType::Read, Outcome::Success, "read"));
        fixture.log.record(&Event {
            series: Some(String::new()),
            details: json!(offset),
            ..event(EventType::Change, Outcome::Success, "committed")
        });
    }
    let lines = fixture.summarize();
    let of = |resource: &str, field: &str| {
        Value::from_iter(
            lines
                .iter()
                .filter(|it| it["resource"] == resource)
                .map(|it| it[field].clone()),
        )
    };
    assert_eq!(of("denied", "count"), json!([null, 99]));
    assert_eq!(
        of("committed", "details"),
        json!([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 99])
    );
    assert_eq!(of("read", "count"), json!([]));
    assert_eq!((lines.len(), &lines[112]["sequence"]), (113, &json!(113)));
}

#[test]
fn a_flood_of_failures_is_bounded_and_reported_and_displaces_no_change() {
    let mut fixture = Fixture::new(u64::MAX);
    for number in 0..30_000 {
        for kind in [EventType::Login, EventType::Denial, EventType::Change] {
            fixture.log.record(&event(kind, Outcome::Denied, number));
        }
    }
    fixture
        .log
        .record(&event(EventType::Login, Outcome::Success, "entered"));
    drop(
        fixture
            .log
            .begin(event(EventType::Change, Outcome::Unknown, "changed")),
    );
    let lines = fixture.summarize();
    let [.., entered, changed, dropped] = &lines[..] else {
        panic!()
    };
    assert_eq!(
        [&entered["resource"], &changed["resource"], &dropped["type"]],
        ["entered", "changed", "dropped"]
    );
    let count = fixture.metrics.audit_events_dropped.get();
    assert_eq!(
        (&dropped["count"], lines.len() as u64 - 3 + count),
        (&json!(count), 90_000)
    );
    assert!(fixture.text("audit.log").len() < 2 << 20 && !fixture.has_problem());
}

#[test]
fn a_writer_that_is_stuck_blocks_nobody_and_is_a_problem() {
    let fixture = Fixture::new(u64::MAX);
    let change = Event {
        details: json!("x".repeat(4_000)),
        ..Event::default()
    };
    (0..3_000).for_each(|_| fixture.log.record(&change));
    assert!(fixture.has_problem() && fixture.metrics.audit_events_dropped.get() > 0);
}

#[test]
fn hostile_text_stays_in_its_field() {
    let mut fixture = Fixture::new(u64::MAX);
    let name = "\"}\n{\u{202e}\u{1b}[2J";
    fixture.log.record(&Event {
        client_id: "é".repeat(30_000),
        details: json!({ name: ["y".repeat(30_000)] }),
        ..event(EventType::Change, Outcome::Success, name)
    });
    let lines = fixture.summarize();
    assert_eq!((lines.len(), &lines[0]["resource"]), (1, &json!(name)));
    let text = fixture.text("audit.log");
    assert!(text.len() < 5_000 && !text.contains(['\u{202e}', '\u{1b}']));
}

#[test]
fn the_file_is_rotated_and_an_unusable_one_is_a_problem_until_it_works() {
    let mut fixture = Fixture::new(1);
    for name in ["a", "b", "c", "d"] {
        fixture
            .log
            .record(&event(EventType::Change, Outcome::Success, name));
        assert_eq!(fixture.summarize().len(), 1);
    }
    assert!(fixture.text("audit.log.2").contains(r#""resource":"b""#));
    assert_eq!(fs::read_dir(&fixture.directory).unwrap().count(), 3);
    fs::remove_dir_all(&fixture.directory).unwrap();
    fixture.log.record(&Event::default());
    fixture.writer.write_queued(false);
    assert!(fixture.has_problem());
    fs::create_dir(&fixture.directory).unwrap();
    fixture.writer.write_queued(false);
    assert!(!fixture.has_problem());
}
