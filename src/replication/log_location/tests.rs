//! Compares the verdict for every combination of facts with a table.

use super::*;
use milena_wire::model::Uuid;

/// The first row that matches applies. A cell lists its values, and `*` matches all. The columns
/// are the log, the recorded directory, the other replicas, the state of the directories, and the
/// verdict.
const TABLE: &str = "
    Failed       *                     *              *                Failed
    Chosen       *                     *              *                Open
    None         Present               *              *                Create
    None         Unassigned            Complete       unmarked         MarksMissing
    None         Unassigned            *              complete         Create
    None         Unassigned            Complete       working          Create
    None         DeclaredLost          Complete       marks            MarksMissing
    None         DeclaredLost          Complete|None  *                Replace
    None         *                     *              unusable|failed  Missing
    None         Missing|Unknown       Complete       marks            MarksMissing
    None         Missing|Unknown       Complete       *                Replace
    None         Unknown               None           removed          Missing
    None         Unknown               None           *                Replace
    None         *                     *              *                Missing
    *            Missing               *              unusable         FoundBesideUnusable
    *            *                     Complete       *                Open
    *            Missing               *              *                FoundOutside
    Unconfirmed  Unknown               *              unusable         FoundBesideUnusable
    Unconfirmed  Unknown               *              removed          FoundOutside
    *            *                     *              *                Open";

fn all_facts() -> impl Iterator<Item = Facts> {
    use OtherReplicas::{AlsoElectable, Complete, MaybeBehind};
    use Recorded::{DeclaredLost, Missing, Present, Unassigned, Unknown};
    let chosen = |may_be_elsewhere| Found::Chosen { may_be_elsewhere };
    let logs = [
        Found::InUse,
        Found::Unconfirmed,
        Found::Failed,
        chosen(false),
        chosen(true),
    ];
    let recorded = [
        Unassigned,
        Present(0),
        Present(1),
        Missing(Uuid([1; 16])),
        DeclaredLost,
        Unknown,
    ];
    (0..4 * 6 * 6 * 3 * 32).map(move |mut number| {
        let mut digit = |base: usize| {
            let digit = number % base;
            number /= base;
            digit
        };
        Facts {
            others: [Complete, AlsoElectable, MaybeBehind, OtherReplicas::None][digit(4)],
            recorded: recorded[digit(6)],
            found: logs.get(digit(6)).map(|log| (0, *log)),
            checkpointed_in: digit(3).checked_sub(1),
            directories: Directories {
                has_unusable: digit(2) == 1,
                has_failed: digit(2) == 1,
                removed: (digit(2) == 1).then_some(Uuid([2; 16])),
                may_hide_unassigned: digit(2) == 1,
                are_marks_missing: digit(2) == 1,
            },
        }
    })
}

fn has_state(directories: &Directories, state: &str) -> bool {
    let has = |state| has_state(directories, state);
    match state {
        "unusable" => directories.has_unusable,
        "failed" => directories.has_failed,
        "removed" => directories.removed.is_some(),
        "marks" => directories.are_marks_missing,
        "complete" => !directories.may_hide_unassigned,
        "working" => !has("unusable") && !has("failed"),
        "unmarked" => has("marks") && (has("complete") || has("working")),
        _ => state == "*",
    }
}

#[test]
fn every_combination_gets_the_verdict_of_the_table() {
    let rows = Vec::from_iter(
        TABLE
            .trim()
            .lines()
            .map(|row| Vec::from_iter(row.split_whitespace())),
    );
    let mut uses = vec![0; rows.len()];
    for facts in all_facts() {
        let log = facts
            .found
            .map_or("None".to_owned(), |it| format!("{:?}", it.1));
        let values = [
            log,
            format!("{:?}", facts.recorded),
            format!("{:?}", facts.others),
        ];
        let has = |(value, cell): (&String, &&str)| {
            cell.split('|').any(|it| it == "*" || value.starts_with(it))
        };
        let index = rows
            .iter()
            .position(|row| {
                values.iter().zip(row).all(has)
                    && row[3]
                        .split('|')
                        .any(|it| has_state(&facts.directories, it))
            })
            .unwrap();
        uses[index] += 1;
        let verdict = match facts.decide() {
            Verdict::Offline(why) => format!("{why:?}"),
            Verdict::Create {
                replaces_lost: true,
                ..
            } => "Replace".to_owned(),
            other => format!("{other:?}"),
        };
        assert!(
            verdict.starts_with(rows[index][4]),
            "{verdict} for {facts:?}"
        );
    }
    assert!(!uses.contains(&0), "a row never applies: {uses:?}");
}

#[test]
fn an_electable_replica_starts_empty_only_where_its_checkpoints_are() {
    for facts in all_facts().filter(|it| it.others.rely_on_local_replica()) {
        let expected = match facts.recorded {
            Recorded::Present(dir) => Some(dir),
            _ => facts.checkpointed_in,
        };
        match (facts.decide(), facts.found) {
            (Verdict::Create { dir, .. }, _) => assert_eq!(dir, expected, "{facts:?}"),
            (Verdict::Open { may_be_elsewhere }, Some((_, Found::InUse | Found::Unconfirmed))) => {
                assert!(may_be_elsewhere || expected != Some(1), "{facts:?}");
            }
            _ => {}
        }
    }
}
