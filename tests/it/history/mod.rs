//! Finds anomalies in a history of client operations. The checks follow those of the best-known
//! checker for Kafka histories, and are pure functions.
//!
//! Used by the `kill` and `cluster` tests and by the simulation. A history lists the operations in
//! the order in which they completed. Every value is a number that is sent only once. The checks
//! take linear time, apart from sorting the offsets.

mod order;
mod reads;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::{HashMap, HashSet};

use order::Orders;

/// A partition.
pub(crate) type Key = u32;
/// The unique number that identifies a record.
pub(crate) type Value = u64;
/// A logical client. A client that restarts after a crash is a new process.
pub(crate) type Process = u32;

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It took effect.
    Ok,
    /// It did not take effect.
    Failed,
    /// It may or may not have taken effect.
    Unknown,
}

/// A part of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Part {
    /// A record was sent. `offset` is set if it is known.
    Send {
        key: Key,
        value: Value,
        offset: Option<i64>,
    },
    /// Records were read, in this order.
    Poll(Vec<(Key, i64, Value)>),
}

/// The content of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Sends and polls, and the partitions that were assigned or revoked during them.
    Parts(Vec<Part>, Vec<Key>),
    /// The process now reads these partitions. It keeps its position in those it already had.
    Assign(Vec<Key>),
    /// The process observed the offsets of a partition.
    Offsets(Key, Offsets),
}

/// Offsets of a partition at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Offsets {
    pub(crate) log_start: i64,
    pub(crate) last_stable: i64,
    pub(crate) high_watermark: i64,
    /// Not visible to consumers.
    pub(crate) log_end: Option<i64>,
}

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) process: Process,
    pub(crate) outcome: Outcome,
    pub(crate) action: Action,
}

/// A violation found in a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Anomaly {
    /// One offset has several values.
    InconsistentOffset(Key, i64, Vec<Value>),
    /// One value has several offsets.
    Duplicate(Key, Value, Vec<i64>),
    /// A value was read whose send failed (G1a).
    AbortedRead(Key, Value),
    /// An operation read a value that it sent itself.
    PrecommittedRead(Key, Value),
    /// A committed value was never read, although later ones were.
    LostWrite(Key, Value),
    /// A process skipped records between two operations.
    PollSkip(Process, Key, Value, Value),
    /// A process read the same or an earlier record in a later operation.
    NonmonotonicPoll(Process, Key, Value, Value),
    /// A process skipped records within one operation.
    InnerPollSkip(Process, Key, Value, Value),
    /// A process read the same or an earlier record within one operation.
    InnerNonmonotonicPoll(Process, Key, Value, Value),
    /// A process's later send has a lower offset than its earlier one.
    NonmonotonicSend(Process, Key, Value, Value),
    /// The sends of one operation are out of order.
    InnerNonmonotonicSend(Process, Key, Value, Value),
    /// Other records lie between two sends of one operation. Kafka allows this.
    InnerSendSkip(Process, Key, Value, Value),
    /// An acknowledged value was never read.
    Unseen(Key, Value),
    /// The log start offset of a partition decreased.
    LogStartWentBack(Key, i64, i64),
    /// The high watermark that a process observed decreased.
    HighWatermarkWentBack(Process, Key, i64, i64),
    /// The last stable offset that a process observed decreased.
    LastStableWentBack(Process, Key, i64, i64),
    /// The log start or last stable offset exceeds the high watermark, or the high watermark
    /// exceeds the log end offset.
    OffsetsOutOfOrder(Key, Offsets),
}

impl Anomaly {
    /// Returns whether this violates Kafka's guarantees. A consumer that `subscribes` through a
    /// group may skip or re-read records when a rebalance moves its partitions.
    pub(crate) fn fails(&self, subscribes: bool) -> bool {
        match self {
            Anomaly::InnerSendSkip(..) => false,
            Anomaly::PollSkip(..) | Anomaly::NonmonotonicPoll(..) => !subscribes,
            _ => true,
        }
    }
}

/// Returns all anomalies of a history, most kinds once per affected record.
pub(crate) fn anomalies(history: &[Operation]) -> Vec<Anomaly> {
    let facts = Facts::of(history);
    let orders = Orders::of(history, &facts);
    let mut found = orders.inconsistent_offsets();
    found.extend(orders.duplicates());
    found.extend(writes::aborted_reads(history, &facts));
    found.extend(writes::precommitted_reads(history));
    found.extend(writes::lost_writes(&orders, &facts));
    found.extend(reads::between_operations(history, &orders));
    found.extend(reads::within_operations(history, &orders));
    found.extend(writes::sends_between_operations(history, &orders));
    found.extend(writes::sends_within_operations(history, &orders));
    found.extend(writes::unseen(history, &facts));
    found.extend(reads::offsets(history));
    found
}

/// Returns the anomalies that violate the guarantees for manually assigned consumers.
pub(crate) fn violations(history: &[Operation]) -> Vec<Anomaly> {
    anomalies(history)
        .into_iter()
        .filter(|anomaly| anomaly.fails(false))
        .collect()
}

/// An index of the sends with their outcomes, and of the values that were read.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    /// The outcome of the operation that sent each value.
    outcomes: HashMap<(Key, Value), Outcome>,
    /// The index of the operation that sent each value.
    senders: HashMap<(Key, Value), usize>,
    /// The values that a successful operation read.
    read: HashSet<(Key, Value)>,
    /// The operations of which at least one sent value was read.
    shown: HashSet<usize>,
}

impl Facts {
    fn of(history: &[Operation]) -> Facts {
        let mut facts = Facts::default();
        for (at, operation) in history.iter().enumerate() {
            for (key, value, _) in sends(operation) {
                facts.outcomes.insert((key, value), operation.outcome);
                facts.senders.insert((key, value), at);
            }
            if operation.outcome == Outcome::Ok {
                facts
                    .read
                    .extend(polls(operation).map(|(key, _, value)| (key, value)));
            }
        }
        let senders = facts.read.iter().filter_map(|read| facts.senders.get(read));
        facts.shown = senders.copied().collect();
        facts
    }

    /// Returns whether an operation took effect, by its outcome or because its values were read.
    fn happened(&self, at: usize, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Ok => true,
            Outcome::Unknown => self.shown.contains(&at),
            Outcome::Failed => false,
        }
    }

    /// Returns whether a value is known to have been written.
    fn committed(&self, key: Key, value: Value) -> bool {
        let outcome = self.outcomes.get(&(key, value));
        let sender = self.senders.get(&(key, value));
        outcome
            .zip(sender)
            .is_some_and(|(outcome, sender)| self.happened(*sender, *outcome))
    }
}

fn parts(operation: &Operation) -> &[Part] {
    match &operation.action {
        Action::Parts(parts, _) => parts,
        _ => &[],
    }
}

/// Returns the partition, value and offset of each record that an operation sent.
fn sends(operation: &Operation) -> impl Iterator<Item = (Key, Value, Option<i64>)> {
    parts(operation).iter().filter_map(|part| match part {
        Part::Send { key, value, offset } => Some((*key, *value, *offset)),
        Part::Poll(_) => None,
    })
}

/// Returns the partition, offset and value of each record that an operation read.
fn polls(operation: &Operation) -> impl Iterator<Item = (Key, i64, Value)> {
    let reads = parts(operation).iter().filter_map(|part| match part {
        Part::Poll(reads) => Some(reads),
        Part::Send { .. } => None,
    });
    reads.flatten().copied()
}
