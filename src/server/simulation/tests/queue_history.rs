//! The history of a share group's members, and the checker of its queue semantics.
//!
//! - No record is lost: each is acknowledged, or has used up its deliveries.
//! - A record is not delivered again once its acceptance or rejection is confirmed.
//! - Delivery counts stay within the limit.
//!
//! As in Kafka, acquiring a record is not stored. A deposed leader can therefore deliver records
//! that its successor has finished, until it learns of its deposition.

use std::collections::BTreeMap;

use super::history::Outcome;

/// The group's `share.delivery.count.limit`.
pub(super) const DELIVERY_LIMIT: i16 = 10;
/// The most deliveries of one record that are assumed to be hidden in lost responses. Without a
/// bound, the lost responses of a trial would excuse any loss.
const HIDDEN_DELIVERIES_MAX: usize = 3;

/// A partition and an offset.
pub(super) type RecordId = (i32, i64);

/// An event, in the order in which the members observed them.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    Delivered {
        record: RecordId,
        value: u64,
        count: i16,
        leader_epoch: i32,
        /// The length of the history when the request was sent.
        requested_at: usize,
    },
    /// A member has sent an acceptance or a rejection.
    Finished {
        record: RecordId,
        outcome: Outcome,
        leader_epoch: i32,
    },
    /// A fetch from this partition may have acquired records, but its response was lost.
    FetchLost(i32),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Violation {
    Lost(RecordId),
    Redelivered(RecordId),
    CountOutOfRange(RecordId, i16),
    /// The log has another record at this offset, or none.
    NotInLog(RecordId),
}

#[derive(Default)]
struct RecordHistory {
    count: i16,
    /// The position of the last delivery in the history.
    delivered_at: usize,
    may_be_finished: bool,
    /// The position and the leader epoch of the first confirmed acknowledgement.
    confirmed: Option<(usize, i32)>,
}

/// Checks a history in which the group has been drained. `log` has the value of every record.
pub(super) fn violations(history: &[Event], log: &BTreeMap<RecordId, u64>) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut records: BTreeMap<RecordId, RecordHistory> = BTreeMap::new();
    let mut lost_fetches = Vec::new();
    for (position, event) in history.iter().enumerate() {
        match *event {
            Event::Delivered {
                record,
                value,
                count,
                leader_epoch,
                requested_at,
            } => {
                let known = records.entry(record).or_default();
                let is_late = |(at, epoch)| at < requested_at && epoch <= leader_epoch;
                if known.confirmed.is_some_and(is_late) {
                    found.push(Violation::Redelivered(record));
                }
                if !(1..=DELIVERY_LIMIT).contains(&count) {
                    found.push(Violation::CountOutOfRange(record, count));
                }
                if log.get(&record) != Some(&value) {
                    found.push(Violation::NotInLog(record));
                }
                known.count = known.count.max(count);
                known.delivered_at = requested_at;
            }
            Event::Finished {
                record,
                outcome,
                leader_epoch,
            } => {
                let known = records.entry(record).or_default();
                known.may_be_finished |= outcome != Outcome::Failed;
                if outcome == Outcome::Ok {
                    known.confirmed.get_or_insert((position, leader_epoch));
                }
            }
            Event::FetchLost(partition) => lost_fetches.push((partition, position)),
        }
    }
    let is_done = |id: &RecordId| {
        records.get(id).is_some_and(|known| {
            let hidden = lost_fetches
                .iter()
                .filter(|(partition, at)| *partition == id.0 && *at >= known.delivered_at)
                .take(HIDDEN_DELIVERIES_MAX);
            known.may_be_finished || known.count + hidden.count() as i16 >= DELIVERY_LIMIT
        })
    };
    let lost = log.keys().filter(|id| !is_done(id));
    found.extend(lost.map(|id| Violation::Lost(*id)));
    found
}

#[test]
fn the_checker_finds_each_violation_and_only_those() {
    const RECORD: RecordId = (0, 5);
    let delivered = |value, count, leader_epoch, requested_at| Event::Delivered {
        record: RECORD,
        value,
        count,
        leader_epoch,
        requested_at,
    };
    let finished = |outcome| Event::Finished {
        record: RECORD,
        outcome,
        leader_epoch: 2,
    };
    let first = delivered(7, 1, 2, 0);
    let confirmed = finished(Outcome::Ok);
    let lost = Event::FetchLost(0);
    let cases: [(&[Event], Option<Violation>); 13] = [
        (&[first, confirmed], None),
        (&[], Some(Violation::Lost(RECORD))),
        (
            &[first, finished(Outcome::Failed)],
            Some(Violation::Lost(RECORD)),
        ),
        (
            &[first, finished(Outcome::Unknown), delivered(7, 2, 3, 2)],
            None,
        ),
        (
            &[first, confirmed, delivered(7, 1, 3, 2)],
            Some(Violation::Redelivered(RECORD)),
        ),
        // A concurrent fetch, and a deposed leader.
        (&[first, confirmed, delivered(7, 2, 2, 1)], None),
        (&[first, confirmed, delivered(7, 1, 1, 2)], None),
        (&[delivered(7, 10, 2, 0)], None),
        (&[delivered(7, 9, 2, 0), lost], None),
        (
            &[delivered(7, 9, 2, 0), Event::FetchLost(1)],
            Some(Violation::Lost(RECORD)),
        ),
        (
            &[delivered(7, 6, 2, 0), lost, lost, lost, lost],
            Some(Violation::Lost(RECORD)),
        ),
        (
            &[delivered(7, 11, 2, 0)],
            Some(Violation::CountOutOfRange(RECORD, 11)),
        ),
        (
            &[delivered(8, 1, 2, 0), confirmed],
            Some(Violation::NotInLog(RECORD)),
        ),
    ];
    for (history, expected) in cases {
        let found = violations(history, &BTreeMap::from([(RECORD, 7)]));
        assert_eq!(found, Vec::from_iter(expected), "{history:?}");
    }
}
