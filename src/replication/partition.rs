//! One partition replica: its role, its high watermark and who waits.
//!
//! Called by `actors::partition` alone. Invariants: the high watermark never moves back while this
//! broker leads, and never passes what every replica in sync has stored; a caller who was parked is
//! answered exactly once. Source: Kafka's `Partition`, KIP-101, KIP-320, KIP-966.

use super::follower::Told;
use super::leader::Followers;
use super::messages::{
    Acks, AppendRefusal, Assignment, Effect, FetchRefusal, FollowerFetch, IsrChange, Leadership,
    PartitionConfig, Reader, Role, WaitingWrite, WriteOutcome,
};
use super::parked::{Need, Parked, Ticket};
use super::transactions::Transactions;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};

/// The machine.
#[derive(Debug)]
pub struct Partition {
    broker: BrokerId,
    assignment: Assignment,
    config: PartitionConfig,
    high_watermark: Offset,
    log_end: Offset,
    /// While a flush is owed: from where on, and up to where, the log's own copy does not count.
    unflushed: Option<(Offset, Offset)>,
    transactions: Transactions,
    /// Of a leader.
    followers: Option<Followers>,
    /// Of a leader: the epoch since which no other broker's records came into its log.
    leads_since: LeaderEpoch,
    /// Of a follower.
    told: Told,
    /// The partition epoch in which this replica asked to be out of sync.
    left_in: Option<i32>,
    parked: Parked,
}

impl Partition {
    /// A replica on `broker`, as loaded from its log: the end, and the high watermark last known.
    pub fn new(
        broker: BrokerId,
        assignment: Assignment,
        config: PartitionConfig,
        (high_watermark, log_end): (Offset, Offset),
        now: Moment,
    ) -> Partition {
        let followers = (assignment.leader == broker).then(|| {
            let mut followers = Followers::new(&assignment, log_end, now);
            // Nothing is on its way into a log that was just opened.
            followers.begin(log_end);
            followers
        });
        let mut partition = Partition {
            broker,
            leads_since: assignment.leader_epoch,
            assignment,
            config,
            high_watermark: high_watermark.min(log_end),
            log_end,
            unflushed: None,
            transactions: Transactions::default(),
            followers,
            told: Told::default(),
            left_in: None,
            parked: Parked::default(),
        };
        partition.advance(&mut Vec::new());
        partition
    }

    /// The broker that hosts this replica.
    pub fn broker(&self) -> BrokerId {
        self.broker
    }

    /// Whether the ISR is smaller than the effective `min.insync.replicas`.
    pub fn is_below_min_isr(&self) -> bool {
        self.assignment.isr.len() < self.effective_min_isr()
    }

    /// What this broker is to the partition now.
    pub fn leadership(&self) -> Leadership {
        let role = match self.followers {
            Some(_) => Role::Leader,
            None => Role::Follower,
        };
        Leadership {
            role,
            epoch: self.assignment.leader_epoch,
        }
    }

    /// The epoch of the leader this replica knows of.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.assignment.leader_epoch
    }

    /// The leader this replica knows of.
    pub fn leader(&self) -> BrokerId {
        self.assignment.leader
    }

    /// Up to where records are committed: the first offset that is not.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Up to where no transaction is open: the first offset of the earliest one whose end is not
    /// committed, or the high watermark.
    pub fn last_stable_offset(&self) -> Offset {
        self.transactions.last_stable_offset(self.high_watermark)
    }

    /// Up to where the log reaches, committed or not.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end
    }

    /// Up to where the log is as safe as its flush policy demands.
    pub fn stored_end_offset(&self) -> Offset {
        self.unflushed.map_or(self.log_end, |(from, _)| from)
    }

    /// Judges a write before it reaches the log; the epoch is the one to write it under.
    /// `current_epoch` is the one the writer believes in, if it names one.
    pub fn handle_append(
        &self,
        acks: Acks,
        current_epoch: Option<LeaderEpoch>,
    ) -> Result<LeaderEpoch, AppendRefusal> {
        self.check_leader(current_epoch)
            .map_err(|_| AppendRefusal::NotLeader)?;
        let (in_sync, required) = (self.assignment.isr.len(), self.effective_min_isr());
        if acks == Acks::All && in_sync < required {
            return Err(AppendRefusal::NotEnoughReplicas { in_sync, required });
        }
        Ok(self.assignment.leader_epoch)
    }

    /// The log took records up to (not including) `end`, from a producer or from the leader.
    /// `flush_owed` when the topic's flush policy wants them on disk before they count. The caller is
    /// answered by an effect, now or later; a duplicate waits for its original in the same way.
    pub fn handle_appended(
        &mut self,
        start: Offset,
        end: Offset,
        flush_owed: bool,
        caller: Option<WaitingWrite>,
        effects: &mut Vec<Effect>,
    ) {
        self.log_end = self.log_end.max(end);
        if flush_owed {
            let from = self.unflushed.map_or(start, |(from, _)| from);
            self.unflushed = Some((from, self.log_end));
        }
        self.advance(effects);
        let Some(WaitingWrite {
            ticket,
            acks,
            deadline,
            epoch,
        }) = caller
        else {
            return;
        };
        if !self.keeps(acks, epoch) {
            // Others who waited in that epoch were told the same when it ended.
            return effects.push(Effect::Answer(ticket, WriteOutcome::LeaderChanged));
        }
        let (need, reached) = match acks {
            Acks::None | Acks::Leader => (Need::Stored(end), self.stored_end_offset()),
            Acks::All => (Need::Committed(end), self.high_watermark),
            Acks::Appended => return effects.push(Effect::Answer(ticket, WriteOutcome::Done)),
        };
        let met = end <= reached;
        if met {
            effects.push(Effect::Answer(ticket, self.outcome_of(acks == Acks::All)));
        } else {
            self.parked.push(need, ticket, deadline);
        }
    }

    /// Whether a write that was accepted in this epoch stays in the log. A coordinator goes on in its own
    /// epoch only.
    fn keeps(&self, acks: Acks, epoch: LeaderEpoch) -> bool {
        match acks {
            Acks::Appended => self.check_leader(Some(epoch)).is_ok(),
            _ => self.followers.is_some() && epoch >= self.leads_since,
        }
    }

    /// The leader's log begins there now, or later, as somebody wants it who is answered by an effect when
    /// the logs of its followers do, too (KIP-107).
    pub fn handle_records_deleted(
        &mut self,
        before: Offset,
        ticket: Ticket,
        deadline: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if self.followers.is_none() {
            return effects.push(Effect::Answer(ticket, WriteOutcome::LeaderChanged));
        }
        self.parked.push(Need::Deleted(before), ticket, deadline);
        self.release_deleted(effects);
    }

    /// Nobody is to wait for followers whose brokers do not run, until they fetch again.
    pub fn handle_brokers_gone(&mut self, is_gone: impl Fn(BrokerId) -> bool) {
        if let Some(followers) = &mut self.followers {
            followers.note_gone(|id| !self.assignment.isr.contains(&id) && is_gone(id));
        }
    }

    fn release_deleted(&mut self, effects: &mut Vec<Effect>) {
        if let Some(followers) = self
            .followers
            .as_ref()
            .filter(|_| self.parked.awaits_deletion())
        {
            let released = self.parked.release_deleted(followers.log_start());
            let answers = released.into_iter();
            effects.extend(answers.map(|ticket| Effect::Answer(ticket, WriteOutcome::Done)));
        }
    }

    /// Transactions began or ended in the log. To be told before the batch that did it.
    pub fn handle_transactions(&mut self, transactions: Transactions) {
        self.transactions = transactions;
    }

    /// The log is on disk up to (not including) `end`.
    pub fn handle_flushed(&mut self, end: Offset, effects: &mut Vec<Effect>) {
        self.unflushed = match self.unflushed {
            Some((from, owed)) if end < owed => Some((from.max(end), owed)),
            _ => None,
        };
        self.advance(effects);
    }

    /// The log is led in this epoch now, behind all that it was asked as a follower, and ends there.
    /// Nothing is committed before.
    pub fn handle_led(&mut self, epoch: LeaderEpoch, end: Offset, effects: &mut Vec<Effect>) {
        if epoch != self.assignment.leader_epoch {
            return;
        }
        if let Some(followers) = &mut self.followers {
            followers.begin(end);
            self.advance(effects);
        }
    }

    /// Whether this broker leads, and its log holds all that came from leaders before.
    pub fn is_led(&self) -> bool {
        self.followers.as_ref().is_some_and(Followers::has_begun)
    }

    /// Whether another replica may fetch: one of the partition's, which knows the leader epoch.
    ///
    /// # Errors
    /// As of Kafka for a stranger: who names the right epoch may be known a moment later.
    pub fn check_follower(&self, fetch: &FollowerFetch) -> Result<(), FetchRefusal> {
        self.check_leader(fetch.current_epoch)?;
        // Before the log is led in this epoch it may still be cut back.
        let followers = self.followers.as_ref();
        let followers = followers.filter(|followers| followers.has_begun());
        match followers.and_then(|followers| followers.knows(fetch)) {
            Some(true) => Ok(()),
            None if fetch.current_epoch.is_some() => {
                Err(FetchRefusal::UnknownEpoch(self.assignment.leader_epoch))
            }
            Some(false) | None => Err(FetchRefusal::NotLeader),
        }
    }

    /// A follower's fetch tells how far its log reaches. To be told only when both logs are the same
    /// up to there.
    pub fn handle_follower_fetched(
        &mut self,
        fetch: &FollowerFetch,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if self.check_follower(fetch).is_err() {
            return;
        }
        if let Some(followers) = &mut self.followers {
            followers.note(fetch, self.log_end, now);
            self.advance(effects);
            self.change_isr(effects);
        }
    }

    /// A follower that had all there was still waits for more, as it said at that moment. To be told
    /// before more is appended: only from then on it can be late.
    pub fn handle_follower_waits(&mut self, follower: BrokerId, at: Moment) {
        if let Some(followers) = &mut self.followers {
            followers.note_waiting(follower, self.log_end, at);
        }
    }

    /// Whether a follower has asked for the same records so often that something may be wrong with them.
    /// It is counted anew then.
    pub fn take_refusals(&mut self, follower: BrokerId) -> bool {
        let followers = self.followers.as_mut();
        followers.is_some_and(|followers| followers.take_refusals(follower))
    }

    /// Whether the cluster has this replica among those in sync.
    pub fn is_in_sync(&self, replica: BrokerId) -> bool {
        self.assignment.isr.contains(&replica)
    }

    /// Whether another broker has all that is committed.
    pub fn has_others_in_sync(&self) -> bool {
        self.assignment.isr.iter().any(|id| *id != self.broker)
    }

    /// The controller refused what [`Effect::AlterIsr`] asked at this partition epoch, which is still
    /// the newest. Not to be told when it knows a newer one, or did not answer: then the change may be
    /// in force, and counts until the next assignment.
    pub fn handle_isr_refused(
        &mut self,
        partition_epoch: i32,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(followers) = &mut self.followers {
            followers.refused(partition_epoch, now);
            self.advance(effects);
        }
    }

    /// There is no space for records here: others in sync go on without this replica, whoever leads. The
    /// controller judges whether they can, and is asked once for each of its words on the partition.
    pub fn handle_no_space(&mut self, effects: &mut Vec<Effect>) {
        let Assignment {
            leader_epoch,
            partition_epoch,
            ..
        } = self.assignment;
        let is_asked = self.left_in == Some(partition_epoch);
        if is_asked || !self.is_in_sync(self.broker) || !self.has_others_in_sync() {
            return;
        }
        self.left_in = Some(partition_epoch);
        let others = self.assignment.isr.iter().filter(|id| **id != self.broker);
        effects.push(Effect::AlterIsr(Box::new(IsrChange {
            leader_epoch,
            partition_epoch,
            isr: others.map(|id| (*id, -1)).collect(),
        })));
    }

    /// The leader's answer to a follower's fetch says up to where records are committed, and where its
    /// log begins. To be told before the records that came with it are appended.
    pub fn handle_leader_told(
        &mut self,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        log_start: Offset,
        effects: &mut Vec<Effect>,
    ) {
        if self.followers.is_none() && epoch == self.assignment.leader_epoch {
            self.told.high_watermark = high_watermark;
            self.told.log_start = log_start;
            self.advance(effects);
        }
    }

    /// A follower's log was cut back, or emptied, and ends there.
    pub fn handle_truncated(&mut self, end: Offset) {
        assert!(
            !self.is_led(),
            "the log of an active leader was truncated to {end}"
        );
        self.log_end = end;
        let unflushed = self.unflushed.filter(|(from, _)| *from < end);
        self.unflushed = unflushed.map(|(from, owed)| (from, owed.min(end)));
        self.high_watermark = self.high_watermark.min(end);
    }

    /// Applies the assignment and the topic configuration of one metadata image in a single step.
    ///
    /// An image can cover several changes. Applied one after the other, its parts could form a state that never existed in
    /// the cluster: a deposed leader would commit records under a `min.insync.replicas` that was lowered later.
    pub fn handle_metadata(
        &mut self,
        assignment: Assignment,
        config: PartitionConfig,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        self.config = config;
        self.assign(assignment, now, effects);
        self.advance(effects);
    }

    /// Applies a new assignment under an unchanged configuration.
    pub fn handle_assignment(
        &mut self,
        assignment: Assignment,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        self.handle_metadata(assignment, self.config, now, effects);
    }

    /// Ignores an assignment that is older than the current one.
    fn assign(&mut self, assignment: Assignment, now: Moment, effects: &mut Vec<Effect>) {
        if assignment.partition_epoch < self.assignment.partition_epoch {
            return;
        }
        let before = std::mem::replace(&mut self.assignment, assignment);
        let assignment = &self.assignment;
        let same_leadership =
            assignment.leader == before.leader && assignment.leader_epoch == before.leader_epoch;
        if same_leadership {
            if let Some(followers) = &mut self.followers {
                followers.adapt(Some(&before), assignment, self.log_end, now);
            }
        } else {
            let led = self.followers.is_some();
            let leads = assignment.leader == self.broker;
            self.followers = leads.then(|| Followers::new(assignment, self.log_end, now));
            self.told = Told::default();
            // Who leads on keeps what it has, and whoever waits for that waits on.
            if !(led && leads) {
                self.leads_since = self.assignment.leader_epoch;
                let parked = self.parked.drain().into_iter();
                let answers =
                    parked.map(|ticket| Effect::Answer(ticket, WriteOutcome::LeaderChanged));
                effects.extend(answers);
            }
        }
    }

    /// Answers callers whose deadline has come, and has followers leave the replicas in sync that lag.
    pub fn handle_timeout(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        let expired = self.parked.expire(now);
        effects.extend(
            expired
                .into_iter()
                .map(|ticket| Effect::Answer(ticket, WriteOutcome::TimedOut)),
        );
        if let Some(followers) = &mut self.followers
            && !followers.is_empty()
        {
            followers.note_time(now);
            self.advance(effects);
            self.change_isr(effects);
        }
    }

    /// When [`Self::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Moment> {
        let lag_max = self.config.replica_lag_time_max;
        let followers = self.followers.as_ref();
        let lags =
            followers.and_then(|each| each.next_timeout(&self.assignment, self.log_end, lag_max));
        self.parked.next_deadline().into_iter().chain(lags).min()
    }

    /// How far this reader may read: the first offset it must not see.
    ///
    /// `current_epoch` is the leader epoch the reader believes in, if it names one (KIP-320).
    pub fn read_bound(
        &self,
        reader: Reader,
        current_epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, FetchRefusal> {
        self.check_leader(current_epoch)?;
        Ok(self.bound_of(reader))
    }

    /// The same for a reader who is content with any replica (KIP-392). One that is not in sync may never get more, and
    /// sends him back to the leader.
    pub fn read_bound_anywhere(
        &self,
        reader: Reader,
        current_epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, FetchRefusal> {
        self.check_epoch(current_epoch)?;
        match self.is_in_sync(self.broker) {
            true => Ok(self.bound_of(reader)),
            false => Err(FetchRefusal::NotLeader),
        }
    }

    fn bound_of(&self, reader: Reader) -> Offset {
        match reader {
            Reader::Consumer => self.high_watermark,
            Reader::CommittedConsumer => self.last_stable_offset(),
            Reader::Replica => self.log_end,
        }
    }

    /// Which of these replicas a consumer at this offset is best sent to: one in sync that has it, and of
    /// those the one with most.
    pub fn nearest(&self, candidates: &[BrokerId], offset: Offset) -> Option<BrokerId> {
        let in_sync = candidates.iter().filter(|id| self.is_in_sync(**id));
        self.followers.as_ref()?.furthest(in_sync, offset)
    }

    /// Whether this leader does not know yet which of the records it found are committed: then nobody can
    /// be told where they end.
    pub fn is_settling(&self) -> bool {
        let followers = self.followers.as_ref();
        followers.is_some_and(|followers| !followers.has_settled(self.high_watermark))
    }

    /// Whether this broker leads, in the epoch the caller believes in, if it names one.
    pub fn check_leader(&self, current_epoch: Option<LeaderEpoch>) -> Result<(), FetchRefusal> {
        self.check_epoch(current_epoch)?;
        let leads = self.followers.is_some();
        leads.then_some(()).ok_or(FetchRefusal::NotLeader)
    }

    /// Compares the leader epoch of a request, if it has one, with this replica's.
    ///
    /// # Errors
    /// If it is older or newer.
    pub fn check_epoch(&self, current_epoch: Option<LeaderEpoch>) -> Result<(), FetchRefusal> {
        let mine = self.assignment.leader_epoch;
        match current_epoch {
            Some(epoch) if epoch < mine => Err(FetchRefusal::FencedEpoch(mine)),
            Some(epoch) if epoch > mine => Err(FetchRefusal::UnknownEpoch(mine)),
            _ => Ok(()),
        }
    }

    /// Kafka's `effectiveMinIsr`: a topic with one replica accepts `acks=all` whatever the key says.
    fn effective_min_isr(&self) -> usize {
        self.config
            .min_insync_replicas
            .min(self.assignment.replicas.len())
    }

    fn outcome_of(&self, all: bool) -> WriteOutcome {
        if all && self.is_below_min_isr() {
            return WriteOutcome::TooFewReplicas;
        }
        WriteOutcome::Done
    }

    /// Up to where records are committed, as far as is known here.
    fn committed_end(&self) -> Offset {
        let Some(followers) = &self.followers else {
            return self.told.high_watermark.min(self.log_end);
        };
        // Kafka's strict minimum (KIP-966): below it nothing more is committed.
        if self.is_below_min_isr() || !followers.has_begun() {
            return self.high_watermark;
        }
        let lag_max = self.config.replica_lag_time_max;
        followers.committed_end(&self.assignment, self.stored_end_offset(), lag_max)
    }

    /// Raises the high watermark as far as can be, and releases who waited.
    fn advance(&mut self, effects: &mut Vec<Effect>) {
        let committed_end = self.committed_end();
        if committed_end > self.high_watermark {
            assert!(
                committed_end <= self.log_end,
                "offset {committed_end} would be committed beyond the log end {}",
                self.log_end
            );
            debug_assert!(
                self.followers
                    .as_ref()
                    .is_none_or(|followers| followers.isr_reaches(&self.assignment, committed_end)),
                "offset {committed_end} would be committed before the whole ISR has it"
            );
            self.high_watermark = committed_end;
            effects.push(Effect::Committed(committed_end));
        }
        if self.followers.is_none() {
            let log_start = self.told.log_start_to_move_to(self.high_watermark);
            effects.extend(log_start.map(Effect::MoveLogStart));
        }
        if self.parked.is_empty() {
            return;
        }
        let stored = self.stored_end_offset();
        let released = self.parked.release(stored, self.high_watermark);
        effects.extend(
            released
                .into_iter()
                .map(|ticket| Effect::Answer(ticket, WriteOutcome::Done)),
        );
        self.release_deleted(effects);
    }

    /// Asks for other replicas in sync when a follower lags, or has caught up.
    fn change_isr(&mut self, effects: &mut Vec<Effect>) {
        let ends = (self.high_watermark, self.log_end);
        if let Some(followers) = &mut self.followers {
            let lag_max = self.config.replica_lag_time_max;
            let change = followers.change(&self.assignment, ends, lag_max);
            effects.extend(change.map(|change| Effect::AlterIsr(Box::new(change))));
        }
    }
}

#[cfg(test)]
#[path = "partition_tests.rs"]
mod tests;
