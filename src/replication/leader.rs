//! What a leader knows of its followers: how far each is, and who of them is to be in sync.
//!
//! Part of the machine in `partition`. Invariant: while the controller decides about a change, the
//! replicas in sync before and after it both count ("maximal ISR"), so that nothing is committed
//! that one of them lacks. Source: Kafka's `Partition` and `Replica`, KIP-497, KIP-903.

use std::collections::BTreeMap;
use std::time::Duration;

use super::messages::{Assignment, FollowerFetch, IsrChange};
use milena_wire::model::{BrokerId, Moment, Offset};

/// After a refusal the controller is not asked again for so long.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How often a follower is given the same batches before they are suspected.
const REPEATS_MAX: u8 = 3;

/// What is known of one follower.
#[derive(Debug, Clone, Copy)]
struct Follower {
    log_start: Offset,
    log_end: Offset,
    /// It was not in sync when it was heard of last, and has not fetched since.
    is_silent: bool,
    broker_epoch: i64,
    /// When it fetched last, and where this leader's log ended then.
    fetched: (Moment, Offset),
    /// How often in a row it asked for the same records, though there were some.
    repeats: u8,
    /// When it last had all there was.
    caught_up_at: Option<Moment>,
}

impl Follower {
    fn note(&mut self, fetch: &FollowerFetch, leader_end: Offset, now: Moment) {
        let (before, end_before) = self.fetched;
        // Who has now what there was at its last fetch was caught up then.
        let caught_up = match fetch.offset {
            offset if offset >= leader_end => Some(now),
            offset if offset >= end_before => Some(before),
            _ => None,
        };
        self.caught_up_at = self.caught_up_at.max(caught_up);
        self.repeats = match self.log_end == fetch.offset && end_before > fetch.offset {
            true => self.repeats.saturating_add(1),
            false => 0,
        };
        self.log_start = fetch.log_start;
        self.log_end = fetch.offset;
        self.is_silent = false;
        self.broker_epoch = fetch.broker_epoch;
        self.fetched = (now, leader_end);
        // Nobody waits for who cannot join (Kafka's `isReplicaIsrEligible`).
        if !fetch.may_join {
            self.caught_up_at = None;
            self.is_silent = true;
        }
    }

    /// From when on it counts as lagging; `None` while it has everything.
    fn lags_from(&self, leader_end: Offset, lag_max: Duration) -> Option<Moment> {
        let longest = lag_max + Duration::from_millis(1);
        let lags_from = self.caught_up_at.map_or(Moment(0), |at| at + longest);
        (self.log_end < leader_end).then_some(lags_from)
    }
}

/// The followers of one leader in one leader epoch.
#[derive(Debug)]
pub(super) struct Followers {
    /// Where the log ended when the epoch began; nobody knows before the log has told.
    epoch_start: Option<Offset>,
    each: BTreeMap<BrokerId, Follower>,
    /// Asked of the controller, and not decided.
    pending: Option<IsrChange>,
    /// The controller is not asked before.
    quiet_until: Moment,
    /// The last time that was told.
    now: Moment,
}

impl Followers {
    /// Those of a leader whose epoch begins now.
    pub(super) fn new(assignment: &Assignment, log_end: Offset, now: Moment) -> Followers {
        let mut followers = Followers {
            epoch_start: None,
            each: BTreeMap::new(),
            pending: None,
            quiet_until: now,
            now,
        };
        followers.adapt(None, assignment, log_end, now);
        followers
    }

    /// Whether a follower has asked for the same records so often that something may be wrong with them.
    /// It is counted anew then.
    pub(super) fn take_refusals(&mut self, follower: BrokerId) -> bool {
        let follower = self.each.get_mut(&follower);
        let refusing = follower.filter(|follower| follower.repeats >= REPEATS_MAX);
        refusing.map(|follower| follower.repeats = 0).is_some()
    }

    /// Whether this broker has the only replica.
    pub(super) fn is_empty(&self) -> bool {
        self.each.is_empty()
    }

    /// The log is led now, and ends there.
    pub(super) fn begin(&mut self, log_end: Offset) {
        self.epoch_start.get_or_insert(log_end);
    }

    /// Whether the log is led already.
    pub(super) fn has_begun(&self) -> bool {
        self.epoch_start.is_some()
    }

    /// The cluster decided anew, within the same leader epoch.
    pub(super) fn adapt(
        &mut self,
        before: Option<&Assignment>,
        assignment: &Assignment,
        log_end: Offset,
        now: Moment,
    ) {
        self.now = self.now.max(now);
        let pending = self.pending.take();
        self.pending = pending.filter(|asked| asked.partition_epoch >= assignment.partition_epoch);
        let others = assignment.replicas.iter().chain(&assignment.isr);
        let others = others.filter(|replica| **replica != assignment.leader);
        let others: Vec<BrokerId> = others.copied().collect();
        self.each.retain(|replica, _| others.contains(replica));
        for replica in others {
            let in_sync = assignment.isr.contains(&replica);
            let follower = self.each.entry(replica).or_insert(Follower {
                log_start: Offset::ZERO,
                log_end: Offset::ZERO,
                is_silent: !in_sync,
                broker_epoch: -1,
                fetched: (now, log_end),
                caught_up_at: in_sync.then_some(now),
                repeats: 0,
            });
            // Who was taken out is not waited for until it has caught up again, with what is here now.
            if !in_sync && before.is_some_and(|before| before.isr.contains(&replica)) {
                follower.caught_up_at = None;
                follower.fetched = (now, log_end);
                follower.is_silent = true;
            }
        }
    }

    /// Whether this fetch comes from a replica as the cluster knows it, and not from an earlier life
    /// of that broker; `None` for a stranger.
    pub(super) fn knows(&self, fetch: &FollowerFetch) -> Option<bool> {
        let follower = self.each.get(&fetch.follower)?;
        Some(fetch.broker_epoch == -1 || fetch.broker_epoch >= follower.broker_epoch)
    }

    /// A follower tells how far it is.
    pub(super) fn note(&mut self, fetch: &FollowerFetch, log_end: Offset, now: Moment) {
        self.now = self.now.max(now);
        if let Some(follower) = self.each.get_mut(&fetch.follower) {
            follower.note(fetch, log_end, now);
        }
    }

    /// A follower that had all there was still waited for more at that moment.
    pub(super) fn note_waiting(&mut self, id: BrokerId, log_end: Offset, at: Moment) {
        let is_caught_up = |follower: &&mut Follower| {
            follower.log_end >= log_end && follower.caught_up_at.is_some()
        };
        if let Some(follower) = self.each.get_mut(&id).filter(is_caught_up) {
            follower.caught_up_at = follower.caught_up_at.max(Some(at));
            follower.fetched = (at.max(follower.fetched.0), log_end);
        }
    }

    /// These do not fetch any more.
    pub(super) fn note_gone(&mut self, is_gone: impl Fn(BrokerId) -> bool) {
        for (id, follower) in &mut self.each {
            follower.is_silent |= is_gone(*id);
        }
    }

    /// Time passed.
    pub(super) fn note_time(&mut self, now: Moment) {
        self.now = self.now.max(now);
    }

    /// Up to where all replicas that count have what the leader has up to `stored_end`.
    pub(super) fn committed_end(
        &self,
        assignment: &Assignment,
        stored_end: Offset,
        lag_max: Duration,
    ) -> Offset {
        let counts = |(id, follower): &(&BrokerId, &Follower)| {
            // One that is about to join is waited for, or it would never reach the high watermark.
            let lags_from = follower.lags_from(stored_end, lag_max);
            self.in_maximal_isr(assignment, **id) || lags_from.is_some_and(|from| self.now < from)
        };
        let ends = self.each.iter().filter(counts);
        ends.map(|(_, follower)| follower.log_end)
            .fold(stored_end, Offset::min)
    }

    /// Whether every follower in the ISR has stored the records before `end`.
    pub(super) fn isr_reaches(&self, assignment: &Assignment, end: Offset) -> bool {
        let mut followers = assignment.isr.iter().filter(|id| **id != assignment.leader);
        followers.all(|id| self.each.get(id).is_some_and(|it| it.log_end >= end))
    }

    /// Where the logs of all followers begin that can be waited for.
    pub(super) fn log_start(&self) -> Offset {
        let heard = self.each.values().filter(|follower| !follower.is_silent);
        let starts = heard.map(|follower| follower.log_start);
        starts.min().unwrap_or(Offset(i64::MAX))
    }

    /// Who of these has an offset, and most after it.
    pub(super) fn furthest<'a>(
        &self,
        candidates: impl Iterator<Item = &'a BrokerId>,
        offset: Offset,
    ) -> Option<BrokerId> {
        let known = candidates.filter_map(|id| Some((id, self.each.get(id)?)));
        let having =
            known.filter(|(_, follower)| (follower.log_start..=follower.log_end).contains(&offset));
        let furthest = having.max_by_key(|(id, follower)| (follower.log_end, **id));
        furthest.map(|(id, _)| *id)
    }

    /// Whether all that was there when the epoch began is committed.
    pub(super) fn has_settled(&self, high_watermark: Offset) -> bool {
        self.epoch_start
            .is_some_and(|start| start <= high_watermark)
    }

    fn in_maximal_isr(&self, assignment: &Assignment, id: BrokerId) -> bool {
        let asked = self.pending.iter().flat_map(|pending| &pending.isr);
        assignment.isr.contains(&id) || asked.map(|(id, _)| *id).any(|asked| asked == id)
    }

    /// The change of the replicas in sync that the controller is to be asked for now.
    pub(super) fn change(
        &mut self,
        assignment: &Assignment,
        (high_watermark, log_end): (Offset, Offset),
        lag_max: Duration,
    ) -> Option<IsrChange> {
        let epoch_start = self.epoch_start?;
        if self.pending.is_some() || self.now < self.quiet_until {
            return None;
        }
        let enough = high_watermark.max(epoch_start);
        let is_in_sync = |id: &BrokerId, follower: &Follower| match assignment.isr.contains(id) {
            true => {
                let lags_from = follower.lags_from(log_end, lag_max);
                lags_from.is_none_or(|from| self.now < from)
            }
            false => follower.caught_up_at.is_some() && follower.log_end >= enough,
        };
        let in_sync = self.each.iter().filter(|(id, each)| is_in_sync(id, each));
        let in_sync = in_sync.map(|(id, follower)| (*id, follower.broker_epoch));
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

    /// The controller refused the change asked for at this partition epoch: surely it is not in force.
    pub(super) fn refused(&mut self, partition_epoch: i32, now: Moment) {
        self.now = self.now.max(now);
        let pending = self.pending.take();
        self.pending = pending.filter(|asked| asked.partition_epoch != partition_epoch);
        self.quiet_until = now + ASKED_AGAIN_AFTER;
    }

    /// When a follower that is behind begins to lag.
    pub(super) fn next_timeout(
        &self,
        assignment: &Assignment,
        log_end: Offset,
        lag_max: Duration,
    ) -> Option<Moment> {
        let lags_from = self.each.iter().filter_map(|(id, follower)| {
            let from = follower.lags_from(log_end, lag_max)?;
            match assignment.isr.contains(id) {
                // It is to leave as soon as the controller may be asked.
                true => self.pending.is_none().then(|| from.max(self.quiet_until)),
                false => Some(from).filter(|from| self.now < *from),
            }
        });
        lags_from.min()
    }
}
