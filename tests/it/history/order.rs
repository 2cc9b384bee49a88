//! The order of the values in each partition, inferred from all reads and acknowledged sends.
//!
//! Offsets are mapped to dense positions, because gaps come from transaction markers or compaction
//! and carry no information.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{Anomaly, Facts, Key, Operation, Value, polls, sends};

/// The first and the last position at which a value was observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Positions {
    pub(super) first: usize,
    pub(super) last: usize,
}

#[derive(Debug, Default)]
struct Order {
    offsets: BTreeMap<i64, BTreeSet<Value>>,
    positions: HashMap<Value, Positions>,
}

/// The inferred order of every partition.
#[derive(Debug, Default)]
pub(super) struct Orders(BTreeMap<Key, Order>);

impl Orders {
    /// Builds the orders. Reads count even in failed operations, because they must always be safe.
    pub(super) fn of(history: &[Operation], facts: &Facts) -> Orders {
        let mut orders = Orders::default();
        for (at, operation) in history.iter().enumerate() {
            for (key, offset, value) in polls(operation) {
                orders.note(key, offset, value);
            }
            if !facts.happened(at, operation.outcome) {
                continue;
            }
            for (key, value, offset) in sends(operation) {
                if let Some(offset) = offset {
                    orders.note(key, offset, value);
                }
            }
        }
        for order in orders.0.values_mut() {
            order.number();
        }
        orders
    }

    fn note(&mut self, key: Key, offset: i64, value: Value) {
        let order = self.0.entry(key).or_default();
        order.offsets.entry(offset).or_default().insert(value);
    }

    /// Returns the positions of a value.
    pub(super) fn positions(&self, key: Key, value: Value) -> Option<Positions> {
        self.0.get(&key)?.positions.get(&value).copied()
    }

    /// Returns the signed distance between two values, or `None` if either has no position.
    pub(super) fn distance(&self, key: Key, from: Value, to: Value) -> Option<i64> {
        let position = |value| self.positions(key, value).map(|positions| positions.first);
        let from = position(from)?;
        let to = position(to)?;
        Some(i64::try_from(to).ok()? - i64::try_from(from).ok()?)
    }

    /// Returns all values that have a position.
    pub(super) fn values(&self) -> impl Iterator<Item = (Key, Value, Positions)> {
        self.0.iter().flat_map(|(key, order)| {
            let positions = order.positions.iter();
            positions.map(|(value, positions)| (*key, *value, *positions))
        })
    }

    pub(super) fn inconsistent_offsets(&self) -> Vec<Anomaly> {
        let mut found = Vec::new();
        for (key, order) in &self.0 {
            for (offset, values) in order.offsets.iter().filter(|(_, values)| values.len() > 1) {
                let values = values.iter().copied().collect();
                found.push(Anomaly::InconsistentOffset(*key, *offset, values));
            }
        }
        found
    }

    pub(super) fn duplicates(&self) -> Vec<Anomaly> {
        let mut found = Vec::new();
        for (key, order) in &self.0 {
            let mut offsets: BTreeMap<Value, Vec<i64>> = BTreeMap::new();
            for (offset, values) in &order.offsets {
                for value in values {
                    offsets.entry(*value).or_default().push(*offset);
                }
            }
            let several = offsets.into_iter().filter(|(_, offsets)| offsets.len() > 1);
            found.extend(several.map(|(value, at)| Anomaly::Duplicate(*key, value, at)));
        }
        found
    }
}

impl Order {
    fn number(&mut self) {
        for (position, values) in self.offsets.values().enumerate() {
            for value in values {
                let known = self.positions.entry(*value).or_insert(Positions {
                    first: position,
                    last: position,
                });
                known.last = position;
            }
        }
    }
}
