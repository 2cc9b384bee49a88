//! What was decided lately about a transactional id, and how it is now, for people who ask why its
//! transaction hangs.
//!
//! The shell has every decision remembered here; transactions that end one like the other are counted, so
//! that a busy producer does not drive out what went wrong. Soft: a new coordinator begins with nothing.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::sync::Arc;

use super::messages::{NO_TIMEOUT, Reply, Request, TransactionError};
use super::{Decision, Producer, Transaction, is_kept, successor};
use milena_wire::model::{
    BrokerId, Explanation, Lasting, ProducerEpoch, ProducerId, RECENT_MAX, Recent, RecentCount,
    Timestamp,
};
use milena_wire::protocol::transaction_state::{Partitions, TransactionState, TransactionValue};

/// How many partitions a sentence names.
const NAMED_MAX: usize = 5;

/// What is remembered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Past {
    /// A producer has the id from now on.
    Begun(Producer),
    /// Another one had a transaction open, which is aborted.
    TakenOver,
    /// Transactions ended as their producers wanted, so many until then.
    Ended {
        committed: bool,
        times: u32,
        last: Timestamp,
    },
    /// One was open for longer than this.
    TimedOut(i32),
    /// Something was refused, so many times.
    Refused(&'static str, u32),
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct History {
    past: Recent<Past>,
    /// When this broker read what was there.
    loaded: Option<Timestamp>,
}

/// A partition that does not know yet how a transaction ended, and who leads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingMarker {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// [`BrokerId::NONE`] if nobody does.
    pub leader: BrokerId,
}

impl Transaction {
    /// Counts what is remembered here together with that of other ids.
    pub fn count_decisions_in(&mut self, count: RecentCount) {
        self.history.past.count_in(count);
    }

    /// This broker has become the coordinator, and the id was there before.
    pub fn handle_loaded(&mut self, now: Timestamp) {
        self.history.loaded = Some(now);
    }

    /// Remembers what [`Transaction::decide`] made of a request.
    pub fn remember(&mut self, request: &Request, decision: &Decision, now: Timestamp) {
        let past = match (request, decision) {
            (Request::InitProducerId(_), Decision::Store(value, _)) => {
                Past::Begun(successor(value))
            }
            (Request::InitProducerId(_), Decision::StoreAndAskAgain(_)) => Past::TakenOver,
            (Request::End(end), Decision::Store(..)) => {
                return self.remember_end(end.committed, now);
            }
            (Request::AddPartitions(asked), _) if asked.verify_only => return,
            (_, Decision::Answer(Reply::Failed(error))) => match why_refused(*error) {
                Some(why) => return self.remember_refusal(why, now),
                None => return,
            },
            _ => return,
        };
        self.history.past.note(now, past);
    }

    /// Remembers that the transaction is aborted, because it was open for so long.
    pub fn remember_time_out(&mut self, timeout_ms: i32, now: Timestamp) {
        self.history.past.note(now, Past::TimedOut(timeout_ms));
    }

    fn remember_end(&mut self, ended: bool, now: Timestamp) {
        if let Some((
            _,
            Past::Ended {
                committed,
                times,
                last,
            },
        )) = self.history.past.last_mut()
            && *committed == ended
        {
            (*times, *last) = (times.saturating_add(1), now);
            return;
        }
        let past = Past::Ended {
            committed: ended,
            times: 1,
            last: now,
        };
        self.history.past.note(now, past);
    }

    fn remember_refusal(&mut self, why: &'static str, now: Timestamp) {
        match self.history.past.last_mut() {
            Some((_, Past::Refused(same, times))) if *same == why => {
                *times = times.saturating_add(1);
            }
            _ => self.history.past.note(now, Past::Refused(why, 1)),
        }
    }

    /// Why it is as it is. `missing` are partitions whose leaders were told how it ended, and have not
    /// answered; partitions are `named`, or only counted.
    ///
    /// # Errors
    /// When nobody has used the id.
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
        let past = self.history.past.iter();
        let mut decisions: Vec<(Timestamp, String)> =
            past.map(|(at, past)| (*at, told(past, *at))).collect();
        if known.state == TransactionState::Ongoing {
            let begun = (
                known.started,
                "the transaction that is open began".to_owned(),
            );
            let place = decisions.partition_point(|(at, _)| *at <= known.started);
            decisions.insert(place, begun);
        }
        let (present, advice) = present(id, known, now, (missing, named));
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
        let forgotten =
            oldest.map(|(at, _)| (*at, format!("for the last {RECENT_MAX} decisions are kept")));
        let loaded = self.history.loaded;
        let since = loaded.map(|at| (at, "when this broker became the coordinator".to_owned()));
        forgotten.or(since)
    }
}

/// Why a producer was refused, if that is worth remembering: what ends in a moment is not.
fn why_refused(error: TransactionError) -> Option<&'static str> {
    match error {
        TransactionError::ProducerFenced => {
            Some("a newer producer has its transactional.id, and it is fenced")
        }
        TransactionError::InvalidProducerIdMapping => {
            Some("the transactional.id has another producer id by now")
        }
        TransactionError::InvalidTxnState => {
            Some("it has no transaction open that could do, or end, like that")
        }
        _ => None,
    }
}

fn told(past: &Past, at: Timestamp) -> String {
    match past {
        Past::Begun((ProducerId(id), ProducerEpoch(epoch))) => {
            format!("a producer began: producer id {id}, epoch {epoch}")
        }
        Past::TakenOver => {
            "another producer, or an admin, took the transactional.id over: the one before is fenced, and its open transaction aborted".to_owned()
        }
        Past::Ended { committed, times, last } => {
            let ended = if *committed { "committed" } else { "aborted by its producer" };
            match times {
                1 => format!("a transaction was {ended}"),
                times => {
                    let time = Lasting(last.0.saturating_sub(at.0));
                    format!("{times} transactions were {ended} within {time}")
                }
            }
        }
        Past::TimedOut(timeout_ms) => {
            let time = Lasting(i64::from(*timeout_ms));
            format!("the open transaction was aborted and its producer fenced: it took longer than transaction.timeout.ms, {time}")
        }
        Past::Refused(why, 1) => format!("a request of a producer was refused: {why}"),
        Past::Refused(why, times) => {
            format!("{times} requests of a producer were refused: {why}")
        }
    }
}

/// How it is now, and what helps.
fn present(
    id: &str,
    known: &TransactionValue,
    now: Timestamp,
    (missing, named): (&[MissingMarker], bool),
) -> (String, Option<String>) {
    let since = |at: Timestamp| Lasting(now.0.saturating_sub(at.0));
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
            let mut sentence = format!("a transaction is open for {}", since(known.started));
            match known.timeout_ms {
                NO_TIMEOUT => sentence += ", without a time limit",
                timeout => sentence += &format!(" and may be for {}", Lasting(timeout.into())),
            }
            if is_kept(known) {
                sentence += "; the producer that has taken it over is to decide";
            }
            sentence += &format!("; it has {}", Named(&known.partitions, named));
            let advice = format!(
                "consumers with isolation.level=read_committed wait until it ends; if its producer is gone, milena transactions force-terminate --transactional-id {id} aborts it"
            );
            (sentence, Some(advice))
        }
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
            let is_commit = known.state == TransactionState::PrepareCommit;
            let ended = if is_commit { "committed" } else { "aborted" };
            let mut sentence = format!(
                "{ended} {} ago; not all of its partitions know it yet",
                since(known.updated)
            );
            let missing = if named { missing } else { &[] };
            let mut markers = missing.iter().take(NAMED_MAX).map(|marker| {
                let why = match marker.leader {
                    BrokerId::NONE => "which nobody leads".to_owned(),
                    leader => format!("whose leader, broker {leader}, has not answered"),
                };
                format!("{}-{}, {why}", marker.topic, marker.partition)
            });
            sentence += &match markers.next() {
                Some(first) => {
                    markers.fold(format!(": waits for {first}"), |all, one| all + "; " + &one)
                }
                // They are being told, and who has not answered is known later.
                None => format!("; it has {}", Named(&known.partitions, named)),
            };
            let advice = missing.first().map(|marker| {
                format!("milena why partition {}-{}", marker.topic, marker.partition)
            });
            (sentence, advice)
        }
    }
}

/// How many partitions there are, and the first of them by name if they may be named.
struct Named<'a>(&'a Partitions, bool);

impl Display for Named<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Named(partitions, named) = self;
        let count: usize = partitions.values().map(BTreeSet::len).sum();
        let ending = if count == 1 { "" } else { "s" };
        write!(f, "{count} partition{ending}")?;
        let all = partitions.iter().filter(|_| *named);
        let all = all.flat_map(|(topic, indexes)| indexes.iter().map(move |at| (topic, at)));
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
