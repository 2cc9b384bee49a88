//! Combines the state batches of a share-partition (Kafka's `PersisterStateBatchCombiner`).
//!
//! Where batches overlap, the more advanced one wins. The result therefore does not depend on the
//! order of the writes, and a repeated or delayed write is harmless.

use milena_wire::model::Offset;
use milena_wire::model::share::{DeliveryState, StateBatch};

/// Returns the union of `stored` and `new` from `start` on: sorted, disjoint, and with equal
/// neighbours joined. `stored` must be sorted and disjoint; `new` may be in any order and overlap.
pub(super) fn combine(
    stored: &[StateBatch],
    new: &[StateBatch],
    start: Option<Offset>,
) -> Vec<StateBatch> {
    debug_assert!(is_disjoint(stored));
    let start = start.unwrap_or(Offset::ZERO);
    if is_disjoint(new) {
        return merge(stored, new, start);
    }
    let (left, right) = new.split_at(new.len() / 2);
    let left = combine(&[], left, None);
    merge(stored, &combine(&left, right, None), start)
}

/// Returns the parts of the batches that are before `end`.
pub(super) fn before(batches: &[StateBatch], end: Offset) -> Vec<StateBatch> {
    batches
        .iter()
        .filter(|batch| batch.first_offset < end)
        .map(|batch| StateBatch {
            last_offset: batch.last_offset.min(end + -1),
            ..*batch
        })
        .collect()
}

/// Returns the number of acknowledged and archived records in the batches.
pub(super) fn count_finished(batches: &[StateBatch]) -> i32 {
    let count = batches
        .iter()
        .filter(|batch| {
            matches!(
                batch.state,
                DeliveryState::Acknowledged | DeliveryState::Archived
            )
        })
        .map(|batch| (batch.last_offset - batch.first_offset).saturating_add(1))
        .fold(0, i64::saturating_add);
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn is_disjoint(batches: &[StateBatch]) -> bool {
    batches.is_sorted_by(|a, b| a.last_offset < b.first_offset)
}

/// Orders states by progress. Kafka compares the delivery counts first, so that a release can undo
/// an acceptance with a lower count. Here a finished record never becomes available again.
pub(super) fn rank(batch: &StateBatch) -> (bool, i16, DeliveryState) {
    let is_finished = batch.state >= DeliveryState::Acknowledged;
    (is_finished, batch.delivery_count, batch.state)
}

/// Merges two sorted lists of disjoint batches in one pass.
fn merge(mut left: &[StateBatch], mut right: &[StateBatch], start: Offset) -> Vec<StateBatch> {
    let mut merged: Vec<StateBatch> = Vec::new();
    let mut next = start;
    loop {
        left = skip_before(left, next);
        right = skip_before(right, next);
        let heads = || left.first().into_iter().chain(right.first());
        let Some(first) = heads().map(|batch| batch.first_offset.max(next)).min() else {
            return merged;
        };
        let covering = heads().filter(|batch| batch.first_offset <= first);
        let Some(&winner) = covering.max_by_key(|batch| rank(batch)) else {
            return merged;
        };
        // The winner holds until either batch begins or ends.
        let last = heads()
            .map(|batch| {
                if batch.first_offset > first {
                    batch.first_offset + -1
                } else {
                    batch.last_offset
                }
            })
            .fold(winner.last_offset, Offset::min);
        match merged.last_mut() {
            Some(previous)
                if previous.last_offset + 1 == first && rank(previous) == rank(&winner) =>
            {
                previous.last_offset = last;
            }
            _ => merged.push(StateBatch {
                first_offset: first,
                last_offset: last,
                ..winner
            }),
        }
        match last.0.checked_add(1) {
            Some(offset) => next = Offset(offset),
            None => return merged,
        }
    }
}

/// Skips the leading batches that are empty or end before `offset`.
fn skip_before(batches: &[StateBatch], offset: Offset) -> &[StateBatch] {
    let skipped = batches
        .iter()
        .take_while(|batch| batch.last_offset < offset.max(batch.first_offset))
        .count();
    &batches[skipped..]
}
