//! Collects the fate of each item of a source, and groups the items by their reasons.
//!
//! Invariant: an item has one fate, which is the last that was recorded for it.

use std::collections::BTreeMap;

use crate::status::Note;
use milena_wire::model::mirror::{Fate, InventoryEntry};
use milena_wire::model::shown;

pub(super) const TOPIC: &str = "topic";
/// The entries that are reported. Those that are left behind come first.
const ENTRIES_MAX: usize = 200;
const NOTES_MAX: usize = 10;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Verdict {
    fate: Fate,
    is_error: bool,
    reason: String,
}

/// The verdicts by the kind and the name of each item.
#[derive(Debug, Default)]
pub(crate) struct Items(BTreeMap<(&'static str, String), Verdict>);

impl Items {
    fn set(&mut self, kind: &'static str, name: &str, verdict: (Fate, bool), reason: String) {
        let (fate, is_error) = verdict;
        let verdict = Verdict {
            fate,
            is_error,
            reason,
        };
        self.0.insert((kind, name.to_owned()), verdict);
    }

    pub(super) fn copy(&mut self, kind: &'static str, name: &str) {
        self.set(kind, name, (Fate::Copied, false), String::new());
    }

    pub(super) fn exclude(&mut self, kind: &'static str, name: &str, reason: impl ToString) {
        self.set(kind, name, (Fate::Excluded, false), reason.to_string());
    }

    pub(super) fn leave(&mut self, kind: &'static str, name: &str, reason: impl ToString) {
        self.set(kind, name, (Fate::LeftBehind, false), reason.to_string());
    }

    /// Records that an item is selected, but cannot be copied.
    pub(super) fn fail(&mut self, kind: &'static str, name: &str, reason: impl ToString) {
        self.set(kind, name, (Fate::LeftBehind, true), reason.to_string());
    }

    pub(crate) fn fail_topic(&mut self, name: &str, reason: impl ToString) {
        self.fail(TOPIC, name, reason);
    }

    pub(crate) fn failed_topics(&self) -> impl Iterator<Item = &str> {
        let failed = self.0.iter();
        failed
            .filter(|((kind, _), verdict)| *kind == TOPIC && verdict.is_error)
            .map(|((_, name), _)| name.as_str())
    }

    pub(crate) fn entries(&self) -> Vec<InventoryEntry> {
        let mut entries = BTreeMap::new();
        for ((kind, name), verdict) in &self.0 {
            let order = (verdict.fate, *kind != TOPIC, *kind, verdict);
            let entry = entries.entry(order).or_insert_with(|| InventoryEntry {
                fate: verdict.fate,
                kind: (*kind).to_owned(),
                count: 0,
                names: Vec::new(),
                reason: verdict.reason.clone(),
                is_error: verdict.is_error,
            });
            entry.count += 1;
            if entry.names.len() < InventoryEntry::NAMES_MAX {
                entry.names.push(shown(name).up_to(300).to_string());
            }
        }
        entries.into_values().take(ENTRIES_MAX).collect()
    }

    /// Returns a problem for each reason why items have failed.
    pub(crate) fn problems(&self) -> Vec<Note> {
        let failed = self.entries().into_iter().filter(|entry| entry.is_error);
        let notes = failed.take(NOTES_MAX).map(|entry| {
            let names = entry.listed_names();
            Note::problem(format!("{names} cannot be mirrored: {}", entry.reason))
        });
        notes.collect()
    }
}
