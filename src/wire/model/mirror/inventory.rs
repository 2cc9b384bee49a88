//! What a mirror's source has, and what becomes of each item. A new field needs a default.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::{Timestamp, shown};

/// The topics, groups, settings and other items of a source at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Inventory {
    pub time: Timestamp,
    /// Sorted by their fate.
    pub entries: Vec<InventoryEntry>,
    /// The parts of the source that could not be examined. They may have items that are left behind.
    pub unknown: Vec<String>,
    /// Probable mistakes, such as a pattern that matches nothing.
    pub warnings: Vec<String>,
}

/// What becomes of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fate {
    /// It is not copied, although the operator has not excluded it.
    LeftBehind,
    Excluded,
    Copied,
}

/// The items of one kind that have the same fate for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InventoryEntry {
    pub fate: Fate,
    /// A noun in the singular, such as `topic`.
    pub kind: String,
    pub count: usize,
    /// The first [`InventoryEntry::NAMES_MAX`] items.
    pub names: Vec<String>,
    /// Empty for copied items.
    pub reason: String,
    /// Whether the items are selected, but cannot be copied.
    pub is_error: bool,
}

impl Inventory {
    pub fn with_fate(&self, fate: Fate) -> impl Iterator<Item = &InventoryEntry> {
        self.entries.iter().filter(move |entry| entry.fate == fate)
    }

    /// Returns the numbers of the copied items, such as `3 topics, 1 group`.
    pub fn copied(&self) -> String {
        let amounts = self.with_fate(Fate::Copied).map(InventoryEntry::amount);
        let text = amounts.collect::<Vec<_>>().join(", ");
        if text.is_empty() {
            return "nothing".to_owned();
        }
        text
    }
}

impl Fate {
    pub fn label(self) -> &'static str {
        match self {
            Fate::LeftBehind => "left behind",
            Fate::Excluded => "excluded",
            Fate::Copied => "copied",
        }
    }
}

impl InventoryEntry {
    pub const NAMES_MAX: usize = 20;

    /// Returns the number of items with their kind, such as `3 topics`.
    pub fn amount(&self) -> String {
        let plural = if self.count == 1 { "" } else { "s" };
        format!("{} {}{plural}", self.count, shown(&self.kind))
    }

    /// Joins the names, and counts the items without one.
    pub fn listed_names(&self) -> String {
        let names = self.names.iter().map(|name| shown(name).to_string());
        let names = names.collect::<Vec<_>>().join(", ");
        match self.count.saturating_sub(self.names.len()) {
            0 => names,
            more => format!("{names} and {more} more"),
        }
    }
}

impl fmt::Display for InventoryEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fate = self.fate.label();
        write!(f, "{fate}: {} ({})", self.amount(), self.listed_names())?;
        if self.reason.is_empty() {
            return Ok(());
        }
        write!(f, ": {}", self.reason)
    }
}
