//! Decides whether the offsets that a recovered log lacks are lost, and what reads may do until then.
//!
//! A lost segment looks like one that retention or compaction has removed. A log that needed recovery
//! is therefore unchecked until its gaps have been compared with the other replicas. This is a part of
//! [`crate::Partition`]. Invariants:
//!
//! - Until then, a log start offset that only the first segment's name supports is not confirmed.
//! - A gap counts as a loss only if another replica has a record in it.
//! - A gap is accepted only if a member of the ISR serves reads without it, or if the leader knows
//!   that every other replica lacks it or has been given up.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_wire::model::{BrokerId, LeaderEpoch, Offset};

/// What is known about the gaps of a log. Other actors read a copy of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GapStatus(Option<Doubt>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Doubt {
    /// The last confirmed log start offset.
    confirmed_start: Offset,
    /// The log start offset that recovery has found.
    found_start: Offset,
    is_lost: bool,
}

impl GapStatus {
    /// Whether the log is unchecked, or is known to lack records.
    pub fn is_pending(self) -> bool {
        self.0.is_some()
    }

    /// Whether the log is known to lack records.
    pub fn is_lost(self) -> bool {
        self.0.is_some_and(|doubt| doubt.is_lost)
    }

    /// Returns `log_start`, or the earlier confirmed offset if segments before it may be lost. A
    /// later deletion covers those segments, and so confirms its own result.
    pub fn confirmed_start(self, log_start: Offset) -> Offset {
        self.0
            .filter(|doubt| doubt.found_start == log_start)
            .map_or(log_start, |doubt| doubt.confirmed_start.min(log_start))
    }
}

/// What the other members of the ISR have in a gap, ordered by the weight of that evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// There is no other member, or they are damaged there, or withhold the same gap.
    None,
    /// One of them serves reads without those offsets, or an earlier comparison has accepted the gap.
    Absent,
    /// One of them did not respond, and may have records.
    Unknown,
    Records,
}

/// The observations about a log, collected before any decision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The gaps in offset order. The list may end at the first with `Unknown` or `Records`.
    pub gaps: Vec<(Range<Offset>, Evidence)>,
    /// The leader epoch, if this replica led when the members were chosen.
    pub leads_in: Option<LeaderEpoch>,
    pub has_others_in_sync: bool,
    /// The replicas outside the ISR, except those that are down and being reassigned away.
    pub out_of_sync: Vec<BrokerId>,
}

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// No record is missing that another replica has.
    Complete,
    /// As `Complete`, but only because no replica has these offsets. They may have had records.
    GivenUp(Range<Offset>),
    /// Another replica has records that this one lacks.
    Lost,
    /// This replica leads, and only that broker, which is not in sync, may have the records.
    Awaits(BrokerId),
    Unknown,
}

/// The state of the comparison for one log. It takes one word while the log is checked.
#[derive(Debug, Clone, Default)]
pub struct MissingSegments(Option<Box<Pending>>);

#[derive(Debug, Clone, Default)]
struct Pending {
    doubt: Doubt,
    /// The gaps that reads have reached: the first offset of each, by the segment that follows.
    reached: BTreeMap<Offset, Offset>,
    /// The followers whose logs end in a gap, with the leader epoch and the offset of that fetch.
    blocked: BTreeMap<BrokerId, (LeaderEpoch, Offset)>,
    /// The follower that may fetch past the gaps, so that it joins the ISR with its part of them.
    passing: Option<BrokerId>,
}

impl MissingSegments {
    /// Returns the state of an unchecked log, whose start has moved from `start.start` to `start.end`.
    pub fn unchecked(start: Range<Offset>) -> MissingSegments {
        let doubt = Doubt {
            confirmed_start: start.start,
            found_start: start.end,
            is_lost: false,
        };
        MissingSegments(Some(Box::new(Pending {
            doubt,
            ..Pending::default()
        })))
    }

    pub fn status(&self) -> GapStatus {
        GapStatus(self.0.as_ref().map(|pending| pending.doubt))
    }

    /// Whether a read has found `offset` to be in an unchecked gap.
    pub fn contains(&self, offset: Offset) -> bool {
        let mut gaps = self.0.iter().flat_map(|pending| &pending.reached);
        gaps.any(|(end, first)| (*first..*end).contains(&offset))
    }

    /// Whether this follower may fetch past the gaps.
    pub fn may_pass(&self, follower: BrokerId) -> bool {
        (self.0.as_ref()).is_some_and(|pending| pending.passing == Some(follower))
    }

    /// Records that the offsets below `before` are deleted on purpose.
    pub fn handle_deletion(&mut self, before: Offset) {
        if let Some(pending) = &mut self.0 {
            pending.doubt.confirmed_start = pending.doubt.confirmed_start.max(before);
        }
    }

    /// Records that a read would have skipped `gap`, which ends at the start of a segment.
    pub fn handle_gap_reached(&mut self, gap: Range<Offset>) {
        debug_assert!(!gap.is_empty());
        if let Some(pending) = &mut self.0 {
            let first = pending.reached.entry(gap.end).or_insert(gap.start);
            *first = gap.start.min(*first);
        }
    }

    /// Records that a follower's log ends in a gap. Returns whether that is new.
    pub fn handle_blocked(&mut self, follower: BrokerId, epoch: LeaderEpoch, end: Offset) -> bool {
        let Some(pending) = &mut self.0 else {
            return false;
        };
        pending.blocked.insert(follower, (epoch, end)) != Some((epoch, end))
    }

    /// Decides on the gaps of the log, and applies that decision.
    pub fn handle_comparison(&mut self, comparison: &Comparison) -> Verdict {
        let evidence = || comparison.gaps.iter().map(|(_, evidence)| *evidence);
        let undecided = comparison.gaps.iter().find(|gap| gap.1 == Evidence::None);
        let verdict = match (evidence().max(), undecided, &mut self.0) {
            (Some(Evidence::Records), ..) => Verdict::Lost,
            (Some(Evidence::Unknown), ..) => Verdict::Unknown,
            (_, Some((gap, _)), Some(pending)) => pending.decide_alone(gap.clone(), comparison),
            // A gap that a scrub has found in a checked log needs evidence to count as a loss.
            _ => Verdict::Complete,
        };
        match verdict {
            Verdict::Complete | Verdict::GivenUp(_) => {
                assert!(
                    evidence().all(|evidence| evidence <= Evidence::Absent),
                    "records that another replica may have would be given up: {comparison:?}"
                );
                self.0 = None;
            }
            Verdict::Lost => self.0.get_or_insert_default().doubt.is_lost = true,
            Verdict::Awaits(_) | Verdict::Unknown => {}
        }
        verdict
    }
}

impl Pending {
    /// Decides on a gap for which no member of the ISR has evidence. Only the leader does that,
    /// because it knows which of the other replicas lack those offsets too.
    fn decide_alone(&mut self, gap: Range<Offset>, comparison: &Comparison) -> Verdict {
        // A member that had the records may be repairing them.
        let may_be_repaired = self.doubt.is_lost && comparison.has_others_in_sync;
        let Some(epoch) = comparison.leads_in.filter(|_| !may_be_repaired) else {
            return Verdict::Unknown;
        };
        let end_of = |follower: &BrokerId| {
            let blocked = self.blocked.get(follower).filter(|fetch| fetch.0 == epoch);
            (blocked.map(|(_, end)| *end), *follower)
        };
        let ends = comparison.out_of_sync.iter().map(end_of);
        match (ends.clone().min(), ends.max()) {
            (Some((None, silent)), _) => Verdict::Awaits(silent),
            // It has a part of the gap, which can be copied from it once it is in sync.
            (_, Some((Some(end), furthest))) if end > gap.start => {
                self.passing = Some(furthest);
                Verdict::Awaits(furthest)
            }
            _ => Verdict::GivenUp(gap),
        }
    }
}

#[cfg(test)]
mod tests;
