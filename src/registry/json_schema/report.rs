//! Runs a compatibility check, and follows the failed pairs from the root to their causes.
//!
//! A path such as `$.items[].price` names a place in the data. A definition that is used in several
//! places is reported once, at the shortest path.

use std::collections::{BTreeSet, VecDeque};

use super::model::{Graph, abbreviate, quote};
use super::problem::Roles;
use super::rules::{Checker, FINDINGS_MAX, Finding, Step};
use super::solver::Pair;
use crate::format::{
    Budget, Check, Direction, INCOMPATIBILITIES_MAX, Incompatibility, SchemaError,
};

const PATH_CHARS_MAX: usize = 300;

pub(super) fn check(
    new: &Graph,
    old: &Graph,
    check: Check,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let is_reader_new = check.direction == Direction::Backward;
    let (writer, reader) = if is_reader_new {
        (old, new)
    } else {
        (new, old)
    };
    let roles = Roles {
        writer,
        reader,
        is_reader_new,
    };
    let root = Pair {
        writer: writer.resolve(writer.root),
        reader: reader.resolve(reader.root),
        is_reader_new,
    };
    let mut checker = Checker::new(new, old, check.is_lenient, budget);
    let mut visited = BTreeSet::from([root]);
    let mut queue = VecDeque::from([("$".to_owned(), root)]);
    let mut found = Vec::new();
    let mut is_compatible = true;
    while let Some((parent, pair)) = queue.pop_front() {
        for (step, finding) in checker.findings(pair)? {
            budget.spend(30)?;
            is_compatible = false;
            let path = extend(&parent, step);
            match finding {
                Finding::Nested(nested) => {
                    if queue.len() < FINDINGS_MAX && visited.insert(nested) {
                        queue.push_back((path, nested));
                    }
                }
                Finding::Problem(problem) => {
                    let (kind, reason, remedy) = roles.explain(problem);
                    let incompatibility = Incompatibility {
                        kind,
                        path,
                        reason,
                        remedy,
                    };
                    if !found.contains(&incompatibility) {
                        found.push(incompatibility);
                    }
                    if found.len() == INCOMPATIBILITIES_MAX {
                        return Ok(found);
                    }
                }
            }
        }
    }
    // The most similar alternatives of recursive unions can form a cycle without a cause.
    if !is_compatible && found.is_empty() {
        found.push(Incompatibility {
            kind: "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
            path: "$".to_owned(),
            reason: "the subschemas of a recursive combination do not correspond".to_owned(),
            remedy: "restore the old subschemas of \"allOf\", \"anyOf\" and \"oneOf\"".to_owned(),
        });
    }
    Ok(found)
}

/// Appends a step to a path. A long path keeps its end.
fn extend(parent: &str, step: Step<'_>) -> String {
    let is_plain = |name: &str| {
        !name.is_empty()
            && abbreviate(name)
                .chars()
                .all(|it| it.is_alphanumeric() || "_-$@".contains(it))
    };
    let path = match step {
        Step::Here => return parent.to_owned(),
        Step::Property(name) if is_plain(name) => format!("{parent}.{name}"),
        Step::Property(name) => format!("{parent}[{}]", quote(name)),
        Step::OtherProperties => format!("{parent}.*"),
        Step::Item(index) => format!("{parent}[{index}]"),
        Step::OtherItems => format!("{parent}[]"),
    };
    match path.char_indices().nth_back(PATH_CHARS_MAX) {
        Some((start, _)) => format!("…{}", &path[start..]),
        None => path,
    }
}
