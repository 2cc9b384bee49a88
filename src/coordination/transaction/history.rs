//! Records recent events of a transactional id and formats them for `milena why transaction`.
//!
//! The shard reports every decision here. Consecutive transactions with the same result share one
//! entry, so a busy producer does not evict the entries about failures. The history is soft state:
//! a new coordinator starts with an empty one.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::sync::Arc;

use super::messages::{NO_TIMEOUT, Reply, Request, TransactionError};
use super::{Decision, Producer, Transaction, current_producer, is_kept};
use milena_wire::model::{
    BrokerId, Explanation, ProducerEpoch, ProducerId, RECENT_MAX, Recent, RecentCount,
    ShortDuration, Timestamp, shell_word,
};
use milena_wire::protocol::transaction_state::{Partitions, TransactionState, TransactionValue};

/// The maximum number of partitions that a sentence lists.
const NAMED_MAX: usize = 5;

/// An entry of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// A producer initialized the transactional id.
    Initialized(Producer),
    /// A new producer fenced the previous one, whose open transaction was aborted.
    TakenOver,
    /// The producer ended `times` consecutive transactions, the latest at `last`.
    Ended {
        committed: bool,
        times: u32,
        last: Timestamp,
    },
    /// A transaction exceeded this timeout, in milliseconds.
    TimedOut(i32),
    /// Consecutive requests were rejected: the reason and the count.
    Rejected(&'static str, u32),
}

#[derive(Debug, Default)]
pub(super) struct History {
    past: Recent<Event>,
    /// `None` if the history starts with the id.
    start: Option<Start>,
}

/// The reason why a history lacks the events before a time.
#[derive(Debug, Clone, Copy)]
enum Start {
    Loaded(Timestamp),
    Compacted(Timestamp),
}

/// A partition whose transaction marker has not been acknowledged yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingMarker {
    pub topic: Arc<str>,
    pub partition: i32,
    /// [`BrokerId::NONE`] if the partition has no leader.
    pub leader: BrokerId,
}

impl Transaction {
    /// Charges this history to a budget that is shared with other transactional ids.
    pub fn count_decisions_in(&mut self, count: RecentCount) {
        self.history.past.count_in(count);
    }

    /// Records that this broker loaded the transactional id when it became the coordinator.
    pub fn handle_loaded(&mut self, now: Timestamp) {
        self.history.start = Some(Start::Loaded(now));
    }

    /// Records that the history up to `updated` was dropped to save memory.
    pub(super) fn handle_restored(&mut self, updated: Timestamp) {
        self.history.start = Some(Start::Compacted(updated));
    }

    /// Records the result of [`Transaction::decide`].
    pub fn record_decision(&mut self, request: &Request, decision: &Decision, now: Timestamp) {
        let past = match (request, decision) {
            (Request::InitProducerId(_), Decision::Store(value, _)) => {
                Event::Initialized(current_producer(value))
            }
            (Request::InitProducerId(_), Decision::StoreAndRetry(_)) => Event::TakenOver,
            (Request::End(end), Decision::Store(..)) => {
                return self.record_end(end.committed, now);
            }
            (Request::AddPartitions(add), _) if add.verify_only => return,
            (_, Decision::Reply(Reply::Failed(error))) => match rejection_reason(*error) {
                Some(why) => return self.record_rejection(why, now),
                None => return,
            },
            _ => return,
        };
        self.history.past.note(now, past);
    }

    /// Records that the transaction was aborted because it timed out.
    pub fn record_timeout(&mut self, timeout_ms: i32, now: Timestamp) {
        self.history.past.note(now, Event::TimedOut(timeout_ms));
    }

    fn record_end(&mut self, ended: bool, now: Timestamp) {
        if let Some((
            _,
            Event::Ended {
                committed,
                times,
                last,
            },
        )) = self.history.past.last_mut()
            && *committed == ended
        {
            *times = times.saturating_add(1);
            *last = now;
            return;
        }
        let past = Event::Ended {
            committed: ended,
            times: 1,
            last: now,
        };
        self.history.past.note(now, past);
    }

    fn record_rejection(&mut self, why: &'static str, now: Timestamp) {
        match self.history.past.last_mut() {
            Some((_, Event::Rejected(same, times))) if *same == why => {
                *times = times.saturating_add(1);
            }
            _ => self.history.past.note(now, Event::Rejected(why, 1)),
        }
    }

    /// Describes the recent history and the current state. `missing` lists the markers that were
    /// sent but not acknowledged. Partitions are listed by name if `named` is set, and otherwise
    /// only counted.
    ///
    /// # Errors
    /// Fails if the transactional id does not exist.
    pub fn explain(
        &self,
        id: &str,
        now: Timestamp,
        missing: &[MissingMarker],
        named: bool,
    ) -> Result<Explanation, TransactionError> {
        let known = self
            .value()
            .ok_or(TransactionError::TransactionalIdNotFound)?;
        let mut decisions: Vec<(Timestamp, String)> = self
            .history
            .past
            .iter()
            .map(|(at, past)| (*at, describe_event(past, *at)))
            .collect();
        if known.state == TransactionState::Ongoing {
            let begun = (known.started, "the current transaction began".to_owned());
            let place = decisions.partition_point(|(at, _)| *at <= known.started);
            decisions.insert(place, begun);
        }
        let (present, advice) = present(id, known, now, missing, named);
        Ok(Explanation {
            known_since: self.known_since(),
            decisions,
            present,
            advice,
        })
    }

    fn known_since(&self) -> Option<(Timestamp, String)> {
        let past = &self.history.past;
        let oldest = past.iter().next().filter(|_| past.has_forgotten());
        if let Some((at, _)) = oldest {
            let reason = format!("because only the last {RECENT_MAX} decisions are kept");
            return Some((*at, reason));
        }
        let (at, reason) = match self.history.start? {
            Start::Loaded(at) => (at, "when this broker became the coordinator"),
            Start::Compacted(at) => (at, "because milena.transactional.ids.max is filling up"),
        };
        Some((at, reason.to_owned()))
    }
}

/// Returns the reason to record for a rejected request. Transient errors are not recorded.
fn rejection_reason(error: TransactionError) -> Option<&'static str> {
    match error {
        TransactionError::ProducerFenced => {
            Some("the producer was fenced by a newer one with the same transactional.id")
        }
        TransactionError::InvalidProducerIdMapping => {
            Some("the transactional.id is now assigned to another producer id")
        }
        TransactionError::InvalidTxnState => {
            Some("the transaction's state does not allow the operation")
        }
        _ => None,
    }
}

fn describe_event(past: &Event, at: Timestamp) -> String {
    match past {
        Event::Initialized((ProducerId(id), ProducerEpoch(epoch))) => {
            format!("a producer initialized with producer id {id}, epoch {epoch}")
        }
        Event::TakenOver => {
            "a new producer or an admin client took over the transactional.id; the previous producer was fenced and its open transaction aborted".to_owned()
        }
        Event::Ended { committed, times, last } => {
            let ended = if *committed { "committed" } else { "aborted by its producer" };
            match times {
                1 => format!("a transaction was {ended}"),
                times => {
                    let time = ShortDuration(last.0.saturating_sub(at.0));
                    format!("{times} transactions were {ended} within {time}")
                }
            }
        }
        Event::TimedOut(timeout_ms) => {
            let time = ShortDuration(i64::from(*timeout_ms));
            format!("the open transaction exceeded transaction.timeout.ms ({time}); it was aborted and its producer fenced")
        }
        Event::Rejected(why, 1) => format!("a producer request was rejected: {why}"),
        Event::Rejected(why, times) => {
            format!("{times} producer requests were rejected: {why}")
        }
    }
}

/// Returns a description of the current state, and advice if there is any.
fn present(
    id: &str,
    known: &TransactionValue,
    now: Timestamp,
    missing: &[MissingMarker],
    named: bool,
) -> (String, Option<String>) {
    let since = |at: Timestamp| ShortDuration(now.0.saturating_sub(at.0));
    match known.state {
        TransactionState::Empty => ("no transaction is open".to_owned(), None),
        TransactionState::CompleteCommit => (
            "no transaction is open; the last one was committed".to_owned(),
            None,
        ),
        TransactionState::CompleteAbort => (
            "no transaction is open; the last one was aborted".to_owned(),
            None,
        ),
        TransactionState::Ongoing => {
            let mut sentence = format!("a transaction has been open for {}", since(known.started));
            match known.timeout_ms {
                NO_TIMEOUT => sentence += " (no timeout)",
                timeout => sentence += &format!(" (timeout {})", ShortDuration(timeout.into())),
            }
            if is_kept(known) {
                sentence += "; a new producer took it over and must commit or abort it";
            }
            sentence += &format!("; it includes {}", PartitionList(&known.partitions, named));
            let advice = format!(
                "consumers with isolation.level=read_committed are blocked until it ends; if its producer is gone, abort it with milena transactions force-terminate --transactional-id {}",
                shell_word(id)
            );
            (sentence, Some(advice))
        }
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
            let is_commit = known.state == TransactionState::PrepareCommit;
            let ended = if is_commit { "committed" } else { "aborted" };
            let mut sentence = format!(
                "{ended} {} ago; some transaction markers are not written yet",
                since(known.updated)
            );
            let missing = if named { missing } else { &[] };
            let mut markers = missing.iter().take(NAMED_MAX).map(|marker| {
                let why = match marker.leader {
                    BrokerId::NONE => "no leader".to_owned(),
                    leader => format!("no response from its leader, broker {leader}"),
                };
                format!("{}-{} ({why})", marker.topic, marker.partition)
            });
            sentence += &match markers.next() {
                Some(first) => markers.fold(format!(": waiting for {first}"), |all, one| {
                    all + ", " + &one
                }),
                // The first attempt is still in flight, or partition names must not be shown.
                None => format!("; it includes {}", PartitionList(&known.partitions, named)),
            };
            let advice = missing.first().map(|marker| {
                format!("milena why partition {}-{}", marker.topic, marker.partition)
            });
            (sentence, advice)
        }
    }
}

/// Displays the partition count and, if the flag is set, the first few partition names.
struct PartitionList<'a>(&'a Partitions, bool);

impl Display for PartitionList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionList(partitions, named) = self;
        let count: usize = partitions.values().map(BTreeSet::len).sum();
        let ending = if count == 1 { "" } else { "s" };
        write!(f, "{count} partition{ending}")?;
        let all = partitions
            .iter()
            .filter(|_| *named)
            .flat_map(|(topic, indexes)| indexes.iter().map(move |at| (topic, at)));
        for (place, (topic, index)) in all.take(NAMED_MAX).enumerate() {
            let before = if place == 0 { ": " } else { ", " };
            write!(f, "{before}{topic}-{index}")?;
        }
        match count.saturating_sub(NAMED_MAX) {
            more if more > 0 && *named => write!(f, " and {more} more"),
            _ => Ok(()),
        }
    }
}
