//! Checks on reads: skipped records, repeated records and decreasing offsets.

use std::collections::HashMap;

use super::order::Orders;
use super::{Action, Anomaly, Key, Operation, Outcome, Process, Value, polls};

/// Checks consecutive reads of a partition by one process in two different operations.
pub(super) fn between_operations(history: &[Operation], orders: &Orders) -> Vec<Anomaly> {
    let mut found = Vec::new();
    let mut last: HashMap<Process, HashMap<Key, Value>> = HashMap::new();
    for operation in history.iter().filter(|op| op.outcome == Outcome::Ok) {
        let last = last.entry(operation.process).or_default();
        if let Action::Assign(keys) = &operation.action {
            last.retain(|key, _| keys.contains(key));
        }
        let mut first_and_last: HashMap<Key, (Value, Value)> = HashMap::new();
        for (key, _, value) in polls(operation) {
            first_and_last.entry(key).or_insert((value, value)).1 = value;
        }
        for (key, (first, newest)) in first_and_last {
            if let Some(before) = last.insert(key, newest) {
                let pair = (operation.process, key, before, first);
                let skip = Anomaly::PollSkip;
                let back = Anomaly::NonmonotonicPoll;
                found.extend(classify(orders, pair, skip, back));
            }
        }
    }
    found
}

type Pair = (Process, Key, Value, Value);
type AnomalyConstructor = fn(Process, Key, Value, Value) -> Anomaly;

/// Classifies two consecutive reads: a distance of 1 is correct, more is a skip, less is a rewind.
fn classify(
    orders: &Orders,
    (process, key, before, after): Pair,
    skip: AnomalyConstructor,
    back: AnomalyConstructor,
) -> Option<Anomaly> {
    match orders.distance(key, before, after)? {
        1 => None,
        distance if distance > 1 => Some(skip(process, key, before, after)),
        _ => Some(back(process, key, before, after)),
    }
}

/// Checks the reads within each operation, except of partitions that were reassigned during it.
pub(super) fn within_operations(history: &[Operation], orders: &Orders) -> Vec<Anomaly> {
    let mut found = Vec::new();
    for operation in history {
        let Action::Parts(_, moved) = &operation.action else {
            continue;
        };
        let mut last: HashMap<Key, Value> = HashMap::new();
        for (key, _, value) in polls(operation).filter(|(key, ..)| !moved.contains(key)) {
            if let Some(before) = last.insert(key, value) {
                let pair = (operation.process, key, before, value);
                let skip = Anomaly::InnerPollSkip;
                let back = Anomaly::InnerNonmonotonicPoll;
                found.extend(classify(orders, pair, skip, back));
            }
        }
    }
    found
}

/// Checks that observed offsets are ordered and never decrease. Responses to different processes
/// can overtake each other, so only the log start offset is compared across processes.
pub(super) fn offsets(history: &[Operation]) -> Vec<Anomaly> {
    let mut found = Vec::new();
    let mut starts: HashMap<Key, i64> = HashMap::new();
    let mut ends: HashMap<(Process, Key), (i64, i64)> = HashMap::new();
    for operation in history {
        let Action::Offsets(key, observed) = &operation.action else {
            continue;
        };
        let end = observed.log_end.unwrap_or(i64::MAX);
        let in_order = observed.log_start <= observed.high_watermark
            && observed.last_stable <= observed.high_watermark
            && observed.high_watermark <= end;
        if !in_order {
            found.push(Anomaly::OffsetsOutOfOrder(*key, *observed));
        }
        let start = starts.entry(*key).or_insert(observed.log_start);
        if observed.log_start < *start {
            found.push(Anomaly::LogStartWentBack(*key, *start, observed.log_start));
        }
        *start = observed.log_start.max(*start);
        let process = operation.process;
        let now = (observed.high_watermark, observed.last_stable);
        let (high, stable) = ends.insert((process, *key), now).unwrap_or(now);
        if now.0 < high {
            found.push(Anomaly::HighWatermarkWentBack(process, *key, high, now.0));
        }
        if now.1 < stable {
            found.push(Anomaly::LastStableWentBack(process, *key, stable, now.1));
        }
    }
    found
}
