//! Tests every combination of facts, and compares the rules with the table in the manual.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

const BOTH: [bool; 2] = [false, true];

fn causes() -> Vec<Cause> {
    let mut causes = vec![
        Cause::GroupOffsets,
        Cause::TruncatedRecords,
        Cause::DeletedTopics,
        Cause::DeletedTopicSpace,
        Cause::SpareCopy,
        Cause::RemoteObjects,
        Cause::UploadedSegments,
        Cause::IdleState,
        Cause::Request,
        Cause::DecidedStart,
    ];
    for flag in BOTH {
        causes.extend([
            Cause::Size { leads: flag },
            Cause::Age { leads: flag },
            Cause::SourceStart { is_protected: flag },
        ]);
        causes.extend(BOTH.map(|has_unchecked_gaps| Cause::Compaction {
            is_internal: flag,
            has_unchecked_gaps,
        }));
    }
    causes
}

fn nodes() -> impl Iterator<Item = NodeFacts> {
    BOTH.into_iter().flat_map(|is_held| {
        BOTH.map(|is_clock_confirmed| NodeFacts {
            is_held,
            is_clock_confirmed,
            wall: Timestamp(7),
        })
    })
}

/// Returns the start of the cause's row in the manual.
fn row(cause: Cause) -> &'static str {
    match cause {
        Cause::Size { .. } => "Retention by size",
        Cause::Age { .. } => "Retention by age",
        Cause::Compaction {
            is_internal: false, ..
        } => "Compaction of other topics",
        Cause::Compaction { .. } => "Compaction of the coordinators'",
        Cause::SourceStart { .. } => "Records that the source",
        Cause::GroupOffsets => "The expiry of group offsets",
        Cause::TruncatedRecords => "The expiry of truncated records",
        Cause::DeletedTopics => "The expiry of deleted topics",
        Cause::DeletedTopicSpace => "The copies of deleted topics",
        Cause::SpareCopy => "The old copy",
        Cause::RemoteObjects => "Deletions in the object store",
        Cause::UploadedSegments => "The removal of uploaded segments",
        Cause::IdleState => "The expiry of producers",
        Cause::Request => "DeleteRecords",
        Cause::DecidedStart => "Records that the leader",
    }
}

fn word(wait: Wait) -> &'static str {
    match wait {
        Wait::Leadership => "leadership",
        Wait::Protection => "protection",
        Wait::Hold => "hold",
        Wait::Clock => "clock",
        Wait::GapCheck => "gap check",
    }
}

#[test]
fn the_manual_has_the_same_rules() {
    let mut rules: BTreeMap<&str, BTreeSet<Wait>> = BTreeMap::new();
    for cause in causes() {
        let waits = nodes().filter_map(|node| decide(cause, node).err());
        rules.entry(row(cause)).or_default().extend(waits);
    }
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/deletion-hold.md"
    );
    let manual = std::fs::read_to_string(path).unwrap();
    let lines = manual
        .lines()
        .skip_while(|line| *line != "| Deletion | Waits for |");
    let table = Vec::from_iter(lines.skip(2).take_while(|line| !line.is_empty()));
    assert_eq!(table.len(), rules.len());
    for (start, waits) in rules {
        let words = Vec::from_iter(waits.into_iter().map(word)).join(", ");
        let end = format!("| {} |", if words.is_empty() { "nothing" } else { &words });
        let is_row = |line: &&str| line[2..].starts_with(start) && line.ends_with(&end);
        assert!(table.iter().any(is_row), "no row `| {start}… {end}`");
    }
}

#[test]
fn a_hold_or_a_doubtful_clock_never_permits_more() {
    for cause in causes() {
        for node in nodes() {
            let Ok(permit) = decide(cause, node) else {
                continue;
            };
            assert_eq!((permit.cause(), permit.time()), (cause, node.wall));
            assert!(decide(cause, node.after_hold()).is_ok(), "{cause:?}");
            assert!(!starts_after_hold(cause, node), "{cause:?}");
        }
    }
}

#[test]
fn a_protected_mirror_topic_is_no_reason_to_keep_the_hold() {
    for node in nodes() {
        let starts = |is_protected| starts_after_hold(Cause::SourceStart { is_protected }, node);
        assert_eq!([starts(false), starts(true)], [node.is_held, false]);
    }
}
