//! The leader side of the partition state machine: follower progress and ISR changes.
//!
//! Invariant: while an ISR change is pending at the controller, the high watermark waits for the
//! members of both the old and the new ISR (the "maximal ISR"). Whichever takes effect, all of its
//! members have every committed record.
//!
//! Source: Kafka's `Partition` and `Replica`, KIP-497, KIP-903.

use std::collections::BTreeMap;
use std::time::Duration;

use super::messages::{Assignment, FollowerFetch, IsrChange};
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};

/// The backoff after the controller rejects an ISR change.
const ISR_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// How often a follower may refetch the same batches before they are suspected to be corrupt.
const REPEATS_MAX: u8 = 3;

/// A replica outpaces a follower if the follower lacks this many times as many records.
const OUTPACING_FACTOR: i64 = 100;

/// The leader's view of one follower.
#[derive(Debug, Clone, Copy)]
struct Follower {
    log_start: Offset,
    log_end: Offset,
    /// The follower is outside the ISR and is not fetching, or is not eligible to join.
    /// DeleteRecords does not wait for it.
    is_inactive: bool,
    broker_epoch: i64,
    /// The time of the last fetch, and the leader's log end offset at that time.
    last_fetch: (Moment, Offset),
    /// The number of consecutive fetches of the same offset although records were available.
    repeats: u8,
    /// When the follower last reached the leader's log end offset, or the end of its backlog.
    caught_up_at: Option<Moment>,
    /// An earlier log end offset of the leader, which an ISR member needs several fetches to reach.
    backlog_end: Option<Offset>,
    /// When it was last more than one fetch behind.
    behind_at: Option<Moment>,
}

impl Follower {
    fn record_fetch(&mut self, fetch: &FollowerFetch, leader_end: Offset, now: Moment) {
        let (before, end_before) = self.last_fetch;
        // A follower that reaches the log end of its previous fetch was caught up at that time.
        // That says nothing about one that returns after an absence: the high watermark would wait
        // while it copies everything that it has missed.
        let caught_up = match fetch.offset {
            offset if offset >= leader_end => Some(now),
            offset if offset >= end_before && !self.is_inactive => Some(before),
            _ => None,
        };
        self.caught_up_at = self.caught_up_at.max(caught_up);
        if fetch.offset < end_before {
            self.behind_at = Some(now);
        }
        self.repeats = if self.log_end == fetch.offset && end_before > fetch.offset {
            self.repeats.saturating_add(1)
        } else {
            0
        };
        self.log_start = fetch.log_start;
        self.log_end = fetch.offset;
        self.is_inactive = false;
        self.broker_epoch = fetch.broker_epoch;
        self.last_fetch = (now, leader_end);
        // The leader does not wait for an ineligible follower (Kafka's `isReplicaIsrEligible`).
        if !fetch.may_join {
            self.caught_up_at = None;
            self.is_inactive = true;
        }
    }

    /// Returns the time from which the follower counts as lagging, or `None` while it is at the log
    /// end.
    fn lags_from(&self, leader_end: Offset, lag_max: Duration) -> Option<Moment> {
        let longest = lag_max + Duration::from_millis(1);
        let lags_from = self.caught_up_at.map_or(Moment(0), |at| at + longest);
        (self.log_end < leader_end).then_some(lags_from)
    }
}

/// The followers of one leader in one leader epoch.
#[derive(Debug)]
pub(super) struct Followers {
    /// The log end offset at the start of the epoch. `None` until the log has switched to it.
    epoch_start: Option<Offset>,
    states: BTreeMap<BrokerId, Follower>,
    /// The ISR change that is pending at the controller.
    pending: Option<IsrChange>,
    /// No ISR change is requested before this time.
    backoff_until: Moment,
    /// The latest time that the caller has passed in.
    now: Moment,
}

impl Followers {
    /// Creates the follower states for a leader epoch that starts now.
    pub(super) fn new(assignment: &Assignment, log_end: Offset, now: Moment) -> Followers {
        let mut followers = Followers {
            epoch_start: None,
            states: BTreeMap::new(),
            pending: None,
            backoff_until: now,
            now,
        };
        followers.update_assignment(None, assignment, log_end, now);
        followers
    }

    /// Whether a follower has refetched the same batches so often that they may be corrupt. Resets
    /// the count if so.
    pub(super) fn take_repeated_fetches(&mut self, follower: BrokerId) -> bool {
        let follower = self.states.get_mut(&follower);
        follower
            .filter(|follower| follower.repeats >= REPEATS_MAX)
            .map(|follower| follower.repeats = 0)
            .is_some()
    }

    /// Returns the followers whose last fetch was not from `offset`, or that have not fetched.
    pub(super) fn not_at(&self, offset: Offset) -> Vec<BrokerId> {
        let is_elsewhere = |it: &Follower| it.log_end != offset || it.broker_epoch < 0;
        let states = self.states.iter().filter(|(_, it)| is_elsewhere(it));
        states.map(|(id, _)| *id).collect()
    }

    /// Whether this broker has the only replica.
    pub(super) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// Records that the log has switched to this leader epoch at `log_end`. Followers could not
    /// fetch until now, so their lag counts from now.
    pub(super) fn begin(&mut self, log_end: Offset, now: Moment) {
        if self.has_begun() {
            return;
        }
        self.epoch_start = Some(log_end);
        self.advance_time(now);
        for follower in self.states.values_mut() {
            follower.caught_up_at = follower.caught_up_at.map(|_| now);
            follower.last_fetch = (now, log_end);
        }
    }

    /// Whether the log has switched to this leader epoch.
    pub(super) fn has_begun(&self) -> bool {
        self.epoch_start.is_some()
    }

    /// Applies a new assignment within the same leader epoch.
    pub(super) fn update_assignment(
        &mut self,
        before: Option<&Assignment>,
        assignment: &Assignment,
        log_end: Offset,
        now: Moment,
    ) {
        self.now = self.now.max(now);
        let pending = self.pending.take();
        self.pending =
            pending.filter(|proposed| proposed.partition_epoch >= assignment.partition_epoch);
        let others: Vec<BrokerId> = assignment
            .replicas
            .iter()
            .chain(&assignment.isr)
            .filter(|replica| **replica != assignment.leader)
            .copied()
            .collect();
        self.states.retain(|replica, _| others.contains(replica));
        for replica in others {
            let in_sync = assignment.isr.contains(&replica);
            let follower = self.states.entry(replica).or_insert(Follower {
                log_start: Offset::ZERO,
                log_end: Offset::ZERO,
                is_inactive: !in_sync,
                broker_epoch: -1,
                last_fetch: (now, log_end),
                caught_up_at: in_sync.then_some(now),
                backlog_end: None,
                behind_at: None,
                repeats: 0,
            });
            // After its removal from the ISR, a follower is not waited for until it has caught up
            // with the current log end.
            if !in_sync && before.is_some_and(|before| before.isr.contains(&replica)) {
                follower.caught_up_at = None;
                follower.last_fetch = (now, log_end);
                follower.is_inactive = true;
            }
        }
    }

    /// Whether the fetch comes from the replica's current broker epoch. Returns `None` if the
    /// broker is not a replica.
    pub(super) fn is_current_broker_epoch(&self, fetch: &FollowerFetch) -> Option<bool> {
        let follower = self.states.get(&fetch.follower)?;
        Some(fetch.broker_epoch == -1 || fetch.broker_epoch >= follower.broker_epoch)
    }

    /// Records the progress of a follower that is several fetches behind, as all may be under
    /// overload. Call it before [`record_fetch`](Followers::record_fetch).
    ///
    /// An ISR member counts as caught up whenever it has copied its backlog, unless other replicas
    /// outpace it: they have kept up since it last caught up, or lack far fewer records. Any other
    /// follower does when it advances beyond the committed records.
    pub(super) fn record_backlog(
        &mut self,
        assignment: &Assignment,
        fetch: &FollowerFetch,
        (high_watermark, log_end): (Offset, Offset),
        min_isr: usize,
        now: Moment,
    ) {
        let Some(mut follower) = self.states.get(&fetch.follower).copied() else {
            return;
        };
        let has_reached =
            |end| !follower.is_inactive && fetch.offset > follower.log_end && fetch.offset >= end;
        let has_kept_up = |other: &Follower| {
            other.log_end > fetch.offset && other.behind_at < follower.caught_up_at
        };
        let is_member = assignment.isr.contains(&fetch.follower);
        let has_caught_up = if is_member {
            follower.backlog_end.is_some_and(has_reached)
                && !self.could_continue(assignment, min_isr, has_kept_up)
        } else {
            self.epoch_start
                .is_some_and(|start| has_reached(start.max(high_watermark)))
        };
        if has_caught_up {
            follower.caught_up_at = Some(now);
            follower.backlog_end = None;
        }
        let lacking = |end: Offset| log_end.0.saturating_sub(end.0);
        let lacks_little =
            |other: &Follower| lacking(other.log_end) <= lacking(fetch.offset) / OUTPACING_FACTOR;
        if !is_member || fetch.offset >= follower.last_fetch.1 {
            follower.backlog_end = None;
        } else if !self.could_continue(assignment, min_isr, lacks_little) {
            follower.backlog_end.get_or_insert(log_end);
        }
        self.states.insert(fetch.follower, follower);
    }

    /// Whether the leader and the selected ISR members could continue alone: they are at least
    /// `min_isr`, and half of the ISR.
    fn could_continue(
        &self,
        assignment: &Assignment,
        min_isr: usize,
        is_selected: impl Fn(&Follower) -> bool,
    ) -> bool {
        let followers = assignment.isr.iter().filter_map(|id| self.states.get(id));
        let replicas = 1 + followers.filter(|it| is_selected(it)).count();
        replicas >= min_isr.max(assignment.isr.len().div_ceil(2))
    }

    /// Records a follower's progress from its fetch request.
    pub(super) fn record_fetch(&mut self, fetch: &FollowerFetch, log_end: Offset, now: Moment) {
        self.now = self.now.max(now);
        if let Some(follower) = self.states.get_mut(&fetch.follower) {
            follower.record_fetch(fetch, log_end, now);
        }
    }

    /// Records that a caught-up follower was still waiting for records at time `at`.
    pub(super) fn record_waiting(&mut self, id: BrokerId, log_end: Offset, at: Moment) {
        let is_caught_up = |follower: &&mut Follower| {
            follower.log_end >= log_end && follower.caught_up_at.is_some()
        };
        if let Some(follower) = self.states.get_mut(&id).filter(is_caught_up) {
            follower.caught_up_at = follower.caught_up_at.max(Some(at));
            follower.last_fetch = (at.max(follower.last_fetch.0), log_end);
        }
    }

    /// Marks the followers whose brokers are down.
    pub(super) fn mark_inactive(&mut self, is_gone: impl Fn(BrokerId) -> bool) {
        for (id, follower) in &mut self.states {
            follower.is_inactive |= is_gone(*id);
        }
    }

    pub(super) fn advance_time(&mut self, now: Moment) {
        self.now = self.now.max(now);
    }

    /// Returns the candidate high watermark: the minimum of `stored_end` and the log end offsets of
    /// all followers that must be waited for.
    pub(super) fn committed_end(
        &self,
        assignment: &Assignment,
        stored_end: Offset,
        lag_max: Duration,
    ) -> Offset {
        let counts = |(id, follower): &(&BrokerId, &Follower)| {
            // Also wait for a follower that is about to join, or it would never reach the high
            // watermark.
            let lags_from = follower.lags_from(stored_end, lag_max);
            self.in_maximal_isr(assignment, **id) || lags_from.is_some_and(|from| self.now < from)
        };
        self.states
            .iter()
            .filter(counts)
            .map(|(_, follower)| follower.log_end)
            .fold(stored_end, Offset::min)
    }

    /// Whether every follower in the ISR has stored the records before `end`.
    pub(super) fn isr_reaches(&self, assignment: &Assignment, end: Offset) -> bool {
        assignment
            .isr
            .iter()
            .filter(|id| **id != assignment.leader)
            .all(|id| self.states.get(id).is_some_and(|it| it.log_end >= end))
    }

    /// Whether `id` is a follower that has not stored all records before `end`.
    pub(super) fn is_behind(&self, id: BrokerId, end: Offset) -> bool {
        self.states.get(&id).is_some_and(|it| it.log_end < end)
    }

    /// Returns the lowest log start offset among the live followers.
    pub(super) fn log_start(&self) -> Offset {
        self.states
            .values()
            .filter(|follower| !follower.is_inactive)
            .map(|follower| follower.log_start)
            .min()
            .unwrap_or(Offset(i64::MAX))
    }

    /// Returns the candidate whose log contains `offset` and has the highest log end offset.
    pub(super) fn furthest<'a>(
        &self,
        candidates: impl Iterator<Item = &'a BrokerId>,
        offset: Offset,
    ) -> Option<BrokerId> {
        let furthest = candidates
            .filter_map(|id| Some((id, self.states.get(id)?)))
            .filter(|(_, follower)| (follower.log_start..=follower.log_end).contains(&offset))
            .max_by_key(|(id, follower)| (follower.log_end, **id));
        furthest.map(|(id, _)| *id)
    }

    /// Whether the high watermark has reached the start offset of this epoch.
    pub(super) fn has_settled(&self, high_watermark: Offset) -> bool {
        self.epoch_start
            .is_some_and(|start| start <= high_watermark)
    }

    fn in_maximal_isr(&self, assignment: &Assignment, id: BrokerId) -> bool {
        let proposed = self.pending.iter().flat_map(|pending| &pending.isr);
        assignment.isr.contains(&id) || proposed.map(|(id, _)| *id).any(|proposed| proposed == id)
    }

    /// Returns the ISR change to request from the controller now, if any, and marks it as pending.
    pub(super) fn propose_isr_change(
        &mut self,
        assignment: &Assignment,
        (high_watermark, log_end): (Offset, Offset),
        lag_max: Duration,
    ) -> Option<IsrChange> {
        let epoch_start = self.epoch_start?;
        if self.pending.is_some() || self.now < self.backoff_until {
            return None;
        }
        let enough = high_watermark.max(epoch_start);
        let is_in_sync = |id: &BrokerId, follower: &Follower| {
            if assignment.isr.contains(id) {
                let lags_from = follower.lags_from(log_end, lag_max);
                lags_from.is_none_or(|from| self.now < from)
            } else {
                follower.caught_up_at.is_some() && follower.log_end >= enough
            }
        };
        let in_sync = self
            .states
            .iter()
            .filter(|(id, follower)| is_in_sync(id, follower))
            .map(|(id, follower)| (*id, follower.broker_epoch));
        let isr: Vec<_> = std::iter::once((assignment.leader, -1))
            .chain(in_sync)
            .collect();
        let is_same = isr.len() == assignment.isr.len()
            && isr.iter().all(|(id, _)| assignment.isr.contains(id));
        if is_same {
            return None;
        }
        let change = IsrChange {
            leader_epoch: assignment.leader_epoch,
            partition_epoch: assignment.partition_epoch,
            isr,
        };
        self.pending = Some(change.clone());
        Some(change)
    }

    /// Drops the pending change for `partition_epoch`, which the controller has definitely
    /// rejected.
    pub(super) fn handle_isr_rejected(&mut self, partition_epoch: i32, now: Moment) {
        self.now = self.now.max(now);
        let pending = self.pending.take();
        self.pending = pending.filter(|proposed| proposed.partition_epoch != partition_epoch);
        self.backoff_until = now + ISR_RETRY_BACKOFF;
    }

    /// Returns the earliest time at which a follower that is behind starts to count as lagging.
    pub(super) fn next_timeout(
        &self,
        assignment: &Assignment,
        log_end: Offset,
        lag_max: Duration,
    ) -> Option<Moment> {
        if !self.has_begun() {
            return None;
        }
        let lags_from = self.states.iter().filter_map(|(id, follower)| {
            let from = follower.lags_from(log_end, lag_max)?;
            if assignment.isr.contains(id) {
                // An ISR member is removed as soon as a change may be requested.
                self.pending.is_none().then(|| from.max(self.backoff_until))
            } else {
                Some(from).filter(|from| self.now < *from)
            }
        });
        lags_from.min()
    }
}

/// Returns the diverging epoch and its end offset if a reader's log diverges from this one
/// (KIP-595).
///
/// The reader's last record has `last_epoch`, and it fetches from `offset`. `found` is the result
/// of looking up that epoch in the local epoch cache.
pub fn diverging_epoch(
    last_epoch: LeaderEpoch,
    offset: Offset,
    found: (LeaderEpoch, Offset),
) -> Option<(LeaderEpoch, Offset)> {
    let (epoch, end) = found;
    (epoch != last_epoch || end < offset).then_some(found)
}
