//! Tracks which pairs of subschemas are compatible, as a greatest fixed point.
//!
//! A pair counts as compatible until `rules` refutes it. The pairs that relied on it are then
//! evaluated again. Recursive schemas therefore need no stack, and shared subschemas cause no
//! exponential work.
//!
//! Invariant: a refuted pair stays refuted, so a rule must never fail because another pair holds.

use std::collections::{BTreeMap, BTreeSet};

use super::model::NodeId;
use crate::format::SchemaError;

/// The limit on pairs and the dependencies between them, which take about 20 bytes each.
const ENTRIES_MAX: usize = 400_000;

/// The claim that `reader` accepts the data of `writer`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    pub writer: NodeId,
    pub reader: NodeId,
    /// Whether the reader is in the new schema. The roles are exchanged below `not`.
    pub is_reader_new: bool,
}

#[derive(Default)]
pub(super) struct Solver {
    indexes: BTreeMap<Pair, u32>,
    /// Each pair, and whether it still holds.
    pairs: Vec<(Pair, bool)>,
    /// Each pair, with a pair that relies on it.
    dependents: BTreeSet<(u32, u32)>,
    pending: BTreeSet<u32>,
    /// The pair that `advance` selected last. A stale value only causes an extra evaluation.
    current: u32,
}

impl Solver {
    /// Returns whether `pair` holds so far, and records that the current pair relies on that.
    pub(super) fn holds(&mut self, pair: Pair) -> Result<bool, SchemaError> {
        if self.pairs.len() + self.dependents.len() >= ENTRIES_MAX {
            return Err(SchemaError::TooComplex(
                "checking it compares too many subschemas",
            ));
        }
        let index = *self.indexes.entry(pair).or_insert_with(|| {
            let index = self.pairs.len() as u32;
            self.pairs.push((pair, true));
            self.pending.insert(index);
            index
        });
        let holds = self.pairs[index as usize].1;
        if holds {
            self.dependents.insert((index, self.current));
        }
        Ok(holds)
    }

    /// Selects the pair to evaluate. The newest is first, so that a parent waits for its children.
    pub(super) fn advance(&mut self) -> Option<Pair> {
        loop {
            self.current = self.pending.pop_last()?;
            if let (pair, true) = self.pairs[self.current as usize] {
                return Some(pair);
            }
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.pending.is_empty()
    }

    /// Records that the current pair is incompatible.
    pub(super) fn refute(&mut self) {
        self.pairs[self.current as usize].1 = false;
        let edges = (self.current, 0)..=(self.current, u32::MAX);
        self.pending
            .extend(self.dependents.range(edges).map(|edge| edge.1));
    }
}
