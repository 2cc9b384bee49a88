//! The state machine of one partition replica: its role, its high watermark and its delayed
//! requests.
//!
//! Driven only by `actors::partition`. Invariants: while this broker leads, the high watermark
//! never moves back and never passes the stored end offset of an ISR member; each delayed request
//! gets exactly one response.
//!
//! Source: Kafka's `Partition`, KIP-101, KIP-320, KIP-966.

use super::follower::LeaderOffsets;
use super::leader::Followers;
use super::messages::{
    Acks, AppendRefusal, Assignment, Effect, FetchRefusal, FollowerFetch, IsrChange, Leadership,
    PartitionConfig, Reader, Role, WaitingWrite, WriteOutcome,
};
use super::missing_segments::MissingSegments;
use super::purgatory::{Need, Purgatory, Ticket};
use super::transactions::Transactions;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};

/// The replication state of one replica. Its `handle_*` methods take an event and push the
/// resulting [`Effect`]s.
#[derive(Debug)]
pub struct Partition {
    broker: BrokerId,
    assignment: Assignment,
    config: PartitionConfig,
    high_watermark: Offset,
    log_end: Offset,
    /// The offset range that must be flushed before the local copy counts as stored.
    unflushed: Option<(Offset, Offset)>,
    transactions: Transactions,
    /// `Some` while this broker is the leader.
    followers: Option<Followers>,
    /// On a leader: the first epoch of its uninterrupted leadership.
    leads_since: LeaderEpoch,
    /// On a leader: the end of its latest write with `acks=1`.
    acknowledged_end: Offset,
    /// Whether the broker has begun a clean shutdown.
    is_stopping: bool,
    /// The offsets that the leader, or the source of a mirror, last reported.
    leader_offsets: LeaderOffsets,
    /// The partition epoch in which this replica requested to leave the ISR.
    leave_requested_in: Option<i32>,
    purgatory: Purgatory,
    missing_segments: MissingSegments,
}

impl Partition {
    /// Creates the replica on `broker` from its log's last known high watermark and log end offset.
    pub fn new(
        broker: BrokerId,
        assignment: Assignment,
        config: PartitionConfig,
        (high_watermark, log_end): (Offset, Offset),
        now: Moment,
    ) -> Partition {
        let followers = (assignment.leader == broker).then(|| {
            let mut followers = Followers::new(&assignment, log_end, now);
            // A log that was just opened has no queued follower appends or truncations.
            followers.begin(log_end, now);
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
            leader_offsets: LeaderOffsets::default(),
            acknowledged_end: Offset::ZERO,
            is_stopping: false,
            leave_requested_in: None,
            purgatory: Purgatory::default(),
            missing_segments: MissingSegments::default(),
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

    /// The part that knows whether the log may have lost segments.
    pub fn missing_segments(&self) -> &MissingSegments {
        &self.missing_segments
    }

    /// Returns that part, to pass it an event.
    pub fn missing_segments_mut(&mut self) -> &mut MissingSegments {
        &mut self.missing_segments
    }

    /// The current role and leader epoch.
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

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.assignment.leader_epoch
    }

    pub fn leader(&self) -> BrokerId {
        self.assignment.leader
    }

    /// The first offset that is not committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The first offset of the earliest transaction whose marker is not committed, or else the high
    /// watermark.
    pub fn last_stable_offset(&self) -> Offset {
        self.transactions.last_stable_offset(self.high_watermark)
    }

    pub fn log_end_offset(&self) -> Offset {
        self.log_end
    }

    /// The offset up to which the log satisfies its flush policy.
    pub fn stored_end_offset(&self) -> Offset {
        self.unflushed.map_or(self.log_end, |(from, _)| from)
    }

    /// Checks a write before it reaches the log, and returns the leader epoch to append it in.
    /// `current_epoch` is the leader epoch that the writer expects, if any.
    pub fn handle_append(
        &self,
        acks: Acks,
        current_epoch: Option<LeaderEpoch>,
    ) -> Result<LeaderEpoch, AppendRefusal> {
        self.check_leader(current_epoch)
            .map_err(|_| AppendRefusal::NotLeader)?;
        let in_sync = self.assignment.isr.len();
        let required = self.effective_min_isr();
        if self.effective_acks(acks) == Acks::All && in_sync < required {
            return Err(AppendRefusal::NotEnoughReplicas { in_sync, required });
        }
        Ok(self.assignment.leader_epoch)
    }

    /// Records that the log has appended `start..end`, from a producer or from the leader.
    ///
    /// `flush_owed` is set if the topic's flush policy requires a flush before the records count as
    /// stored. The response to `caller` is an effect of this call or of a later one. A duplicate
    /// batch waits for its original in the same way.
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
        if !self.retains_write(acks, epoch) {
            // The delayed writes of that epoch got the same response when it ended.
            return effects.push(Effect::Respond(ticket, WriteOutcome::LeaderChanged));
        }
        if acks == Acks::Leader && self.is_stopping && self.is_below_min_isr() {
            // The write was admitted before the shutdown, which it would delay until its timeout.
            return effects.push(Effect::Respond(ticket, WriteOutcome::TooFewReplicas));
        }
        let acks = self.effective_acks(acks);
        if acks == Acks::Leader {
            self.acknowledged_end = self.acknowledged_end.max(end);
        }
        let (need, reached) = match acks {
            Acks::None | Acks::Leader => (Need::Stored(end), self.stored_end_offset()),
            Acks::All => (Need::Committed(end), self.high_watermark),
            Acks::Appended => return effects.push(Effect::Respond(ticket, WriteOutcome::Done)),
        };
        let met = end <= reached;
        if met {
            effects.push(Effect::Respond(ticket, self.outcome_of(acks == Acks::All)));
        } else {
            self.purgatory.push(need, ticket, deadline);
        }
    }

    /// Treats `acks=1` as `acks=all` from now on, because another broker is about to lead.
    pub fn handle_stopping(&mut self) {
        self.is_stopping = true;
    }

    fn effective_acks(&self, acks: Acks) -> Acks {
        match acks {
            Acks::Leader if self.is_stopping => Acks::All,
            other => other,
        }
    }

    /// Whether `follower` lacks uncommitted records that this leader has acknowledged.
    pub fn lacks_acknowledged(&self, follower: BrokerId) -> bool {
        let end = self.acknowledged_end;
        let is_behind = |followers: &Followers| followers.is_behind(follower, end);
        self.high_watermark < end && self.followers.as_ref().is_some_and(is_behind)
    }

    /// Whether a write that was accepted in `epoch` is certain to stay in the log. A coordinator's
    /// write is valid only in its own epoch.
    fn retains_write(&self, acks: Acks, epoch: LeaderEpoch) -> bool {
        match acks {
            Acks::Appended => self.check_leader(Some(epoch)).is_ok(),
            _ => self.followers.is_some() && epoch >= self.leads_since,
        }
    }

    /// Delays a DeleteRecords request that the leader's log has applied until the log start offsets
    /// of the live followers reach `before` too (KIP-107).
    pub fn handle_records_deleted(
        &mut self,
        before: Offset,
        ticket: Ticket,
        deadline: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if self.followers.is_none() {
            return effects.push(Effect::Respond(ticket, WriteOutcome::LeaderChanged));
        }
        self.purgatory.push(Need::Deleted(before), ticket, deadline);
        self.release_deleted(effects);
    }

    /// Stops waiting for followers outside the ISR whose brokers are down, until they fetch again.
    pub fn handle_brokers_gone(&mut self, is_gone: impl Fn(BrokerId) -> bool) {
        if let Some(followers) = &mut self.followers {
            followers.mark_inactive(|id| !self.assignment.isr.contains(&id) && is_gone(id));
        }
    }

    fn release_deleted(&mut self, effects: &mut Vec<Effect>) {
        if let Some(followers) = self
            .followers
            .as_ref()
            .filter(|_| self.purgatory.awaits_deletion())
        {
            let released = self.purgatory.release_deleted(followers.log_start());
            effects.extend(
                released
                    .into_iter()
                    .map(|ticket| Effect::Respond(ticket, WriteOutcome::Done)),
            );
        }
    }

    /// Updates the open and ended transactions. Call this before reporting the batch that changed
    /// them.
    pub fn handle_transactions(&mut self, transactions: Transactions) {
        self.transactions = transactions;
    }

    /// Records that the log is flushed up to `end`, exclusive.
    pub fn handle_flushed(&mut self, end: Offset, effects: &mut Vec<Effect>) {
        self.unflushed = match self.unflushed {
            Some((from, owed)) if end < owed => Some((from.max(end), owed)),
            _ => None,
        };
        self.advance(effects);
    }

    /// Records that the log has finished its queued follower operations and switched to leader
    /// `epoch` at offset `end`. The high watermark does not advance before this.
    pub fn handle_epoch_started(
        &mut self,
        epoch: LeaderEpoch,
        end: Offset,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if epoch != self.assignment.leader_epoch {
            return;
        }
        if let Some(followers) = &mut self.followers {
            followers.begin(end, now);
            self.advance(effects);
        }
    }

    /// Whether this broker is the leader and its log has switched to the current epoch.
    pub fn is_led(&self) -> bool {
        self.followers.as_ref().is_some_and(Followers::has_begun)
    }

    /// Checks that a fetch comes from an assigned replica with a matching leader epoch.
    ///
    /// # Errors
    /// As in Kafka, an unknown replica that sends the current epoch gets the retriable
    /// `UnknownEpoch`, because its assignment may arrive shortly.
    pub fn check_follower(&self, fetch: &FollowerFetch) -> Result<(), FetchRefusal> {
        self.check_leader(fetch.current_epoch)?;
        // The log may still be truncated until it has switched to this epoch.
        let followers = self
            .followers
            .as_ref()
            .filter(|followers| followers.has_begun());
        match followers.and_then(|followers| followers.is_current_broker_epoch(fetch)) {
            Some(true) => Ok(()),
            None if fetch.current_epoch.is_some() => {
                Err(FetchRefusal::UnknownEpoch(self.assignment.leader_epoch))
            }
            Some(false) | None => Err(FetchRefusal::NotLeader),
        }
    }

    /// Records a follower's progress. Call this only if its log does not diverge from the leader's.
    pub fn handle_follower_fetched(
        &mut self,
        fetch: &FollowerFetch,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if self.check_follower(fetch).is_err() {
            return;
        }
        let (ends, min_isr) = (
            (self.high_watermark, self.log_end),
            self.effective_min_isr(),
        );
        if let Some(followers) = &mut self.followers {
            followers.record_backlog(&self.assignment, fetch, ends, min_isr, now);
            followers.record_fetch(fetch, self.log_end, now);
            self.advance(effects);
            self.maybe_change_isr(effects);
        }
    }

    /// Records that a caught-up follower was still waiting for records at time `at`. Call this
    /// before the next append, because only that can make the follower lag.
    pub fn handle_follower_waits(&mut self, follower: BrokerId, at: Moment) {
        if let Some(followers) = &mut self.followers {
            followers.record_waiting(follower, self.log_end, at);
        }
    }

    /// Whether a follower has refetched the same batches so often that they may be corrupt. Resets
    /// the count if so.
    pub fn take_repeated_fetches(&mut self, follower: BrokerId) -> bool {
        self.followers
            .as_mut()
            .is_some_and(|followers| followers.take_repeated_fetches(follower))
    }

    /// Whether `replica` is in the ISR.
    pub fn is_in_sync(&self, replica: BrokerId) -> bool {
        self.assignment.isr.contains(&replica)
    }

    /// Whether the ISR contains another broker.
    pub fn has_others_in_sync(&self) -> bool {
        self.assignment.isr.iter().any(|id| *id != self.broker)
    }

    /// Whether the partition is assigned to another broker too.
    pub fn has_other_replicas(&self) -> bool {
        self.assignment.replicas.len() > 1
    }

    /// Handles the controller's rejection of the [`Effect::AlterIsr`] for `partition_epoch`.
    ///
    /// Do not call this if the controller has a newer partition epoch or did not respond. The
    /// change may then be in effect, and must stay pending until the next assignment.
    pub fn handle_isr_refused(
        &mut self,
        partition_epoch: i32,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(followers) = &mut self.followers {
            followers.handle_isr_rejected(partition_epoch, now);
            self.advance(effects);
        }
    }

    /// Requests removal from the ISR because the local disk is full, so that the other members can
    /// continue without this replica. Applies to leaders and followers. The controller decides, and
    /// gets at most one request per partition epoch.
    pub fn handle_no_space(&mut self, effects: &mut Vec<Effect>) {
        let Assignment {
            leader_epoch,
            partition_epoch,
            ..
        } = self.assignment;
        let is_requested = self.leave_requested_in == Some(partition_epoch);
        if is_requested || !self.is_in_sync(self.broker) || !self.has_others_in_sync() {
            return;
        }
        self.leave_requested_in = Some(partition_epoch);
        let others = self.assignment.isr.iter().filter(|id| **id != self.broker);
        effects.push(Effect::AlterIsr(Box::new(IsrChange {
            leader_epoch,
            partition_epoch,
            isr: others.map(|id| (*id, -1)).collect(),
        })));
    }

    /// Applies the high watermark and log start offset of the leader's fetch response. Call this
    /// before appending the records of that response.
    pub fn handle_leader_offsets(
        &mut self,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        log_start: Offset,
        effects: &mut Vec<Effect>,
    ) {
        if self.followers.is_none() && epoch == self.assignment.leader_epoch {
            self.leader_offsets.high_watermark = high_watermark;
            self.leader_offsets.log_start = log_start;
            self.advance(effects);
        }
    }

    /// Makes the leader of a mirror partition follow the log start offset of its source.
    pub fn handle_source_start(&mut self, log_start: Offset, effects: &mut Vec<Effect>) {
        self.leader_offsets.log_start = log_start;
        self.advance(effects);
    }

    /// Returns the followers that have not fetched from the log end in this leader epoch, or `None`
    /// if this replica does not lead yet.
    pub fn followers_behind(&self) -> Option<Vec<BrokerId>> {
        let followers = self.followers.as_ref().filter(|it| it.has_begun())?;
        Some(followers.not_at(self.log_end))
    }

    /// Whether this replica leads, and an ISR of the required size has stored its whole log. Each
    /// follower has confirmed that in this leader epoch.
    pub fn is_stored_by_isr(&self) -> bool {
        let Some(behind) = self.followers_behind() else {
            return false;
        };
        !self.is_below_min_isr()
            && self.high_watermark.min(self.stored_end_offset()) == self.log_end
            && !behind.iter().any(|follower| self.is_in_sync(*follower))
    }

    /// Raises the high watermark to an offset that is committed according to other evidence: the
    /// log start offset, or the end of the remote tier. A checkpoint can be older than both.
    pub fn handle_known_committed(&mut self, offset: Offset, effects: &mut Vec<Effect>) {
        let offset = offset.min(self.log_end);
        if offset > self.high_watermark {
            self.high_watermark = offset;
            effects.push(Effect::Committed(offset));
            self.advance(effects);
        }
    }

    /// Records that a follower's log was truncated or reset, and now ends at `end`.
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
    /// An image can cover several changes. Applied one after the other, its parts could form a
    /// state that never existed in the cluster: a deposed leader would commit records under a
    /// `min.insync.replicas` that was lowered later.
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
                followers.update_assignment(Some(&before), assignment, self.log_end, now);
            }
        } else {
            let led = self.followers.is_some();
            let leads = assignment.leader == self.broker;
            self.followers = leads.then(|| Followers::new(assignment, self.log_end, now));
            self.leader_offsets = LeaderOffsets::default();
            // A broker that remains the leader keeps its records, so its delayed requests keep
            // waiting.
            if !(led && leads) {
                self.leads_since = self.assignment.leader_epoch;
                self.acknowledged_end = Offset::ZERO;
                let responses = self
                    .purgatory
                    .drain()
                    .into_iter()
                    .map(|ticket| Effect::Respond(ticket, WriteOutcome::LeaderChanged));
                effects.extend(responses);
            }
        }
    }

    /// Expires delayed requests, and requests the removal of lagging followers from the ISR.
    pub fn handle_timeout(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        let expired = self.purgatory.expire(now);
        effects.extend(
            expired
                .into_iter()
                .map(|ticket| Effect::Respond(ticket, WriteOutcome::TimedOut)),
        );
        if let Some(followers) = &mut self.followers
            && !followers.is_empty()
        {
            followers.advance_time(now);
            self.advance(effects);
            self.maybe_change_isr(effects);
        }
        debug_assert!(
            self.next_timeout().is_none_or(|at| at > now),
            "a deadline that stays due would keep the actor in a busy loop"
        );
    }

    /// When [`Self::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Moment> {
        let lag_max = self.config.replica_lag_time_max;
        let lags = self
            .followers
            .as_ref()
            .and_then(|each| each.next_timeout(&self.assignment, self.log_end, lag_max));
        self.purgatory.next_deadline().into_iter().chain(lags).min()
    }

    /// Returns the first offset that `reader` must not see on the leader.
    ///
    /// `current_epoch` is the leader epoch in the request, if it has one (KIP-320).
    pub fn read_bound(
        &self,
        reader: Reader,
        current_epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, FetchRefusal> {
        self.check_leader(current_epoch)?;
        Ok(self.bound_of(reader))
    }

    /// Like [`Self::read_bound`], for a reader that may fetch from a follower (KIP-392). A replica
    /// outside the ISR or without a leader may never advance, so it redirects the reader. That
    /// includes a leader that still waits for the remote tier, whose high watermark is stale.
    pub fn read_bound_anywhere(
        &self,
        reader: Reader,
        current_epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, FetchRefusal> {
        self.check_epoch(current_epoch)?;
        if self.is_in_sync(self.broker) && self.assignment.leader != BrokerId::NONE {
            Ok(self.bound_of(reader))
        } else {
            Err(FetchRefusal::NotLeader)
        }
    }

    fn bound_of(&self, reader: Reader) -> Offset {
        match reader {
            Reader::Consumer => self.high_watermark,
            Reader::CommittedConsumer => self.last_stable_offset(),
            Reader::Replica => self.log_end,
        }
    }

    /// Selects the preferred read replica: the candidate in the ISR that contains `offset` and has
    /// the highest log end offset.
    pub fn nearest(&self, candidates: &[BrokerId], offset: Offset) -> Option<BrokerId> {
        let in_sync = candidates.iter().filter(|id| self.is_in_sync(**id));
        self.followers.as_ref()?.furthest(in_sync, offset)
    }

    /// Whether this is a new leader whose high watermark has not reached the start of its epoch.
    /// Until then it may be stale, and must not be reported as the latest offset.
    pub fn has_stale_high_watermark(&self) -> bool {
        self.followers
            .as_ref()
            .is_some_and(|followers| !followers.has_settled(self.high_watermark))
    }

    /// Checks that this broker is the leader, and that `current_epoch` matches if it is given.
    pub fn check_leader(&self, current_epoch: Option<LeaderEpoch>) -> Result<(), FetchRefusal> {
        self.check_epoch(current_epoch)?;
        if self.followers.is_none() {
            return Err(FetchRefusal::NotLeader);
        }
        Ok(())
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

    /// Kafka's `effectiveMinIsr`: `min.insync.replicas`, capped at the number of replicas.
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

    /// Returns the offset to which the high watermark may advance.
    fn committed_end(&self) -> Offset {
        let Some(followers) = &self.followers else {
            return self.leader_offsets.high_watermark.min(self.log_end);
        };
        // Strict min ISR (KIP-966): the high watermark does not advance below the minimum.
        if self.is_below_min_isr() || !followers.has_begun() {
            return self.high_watermark;
        }
        let lag_max = self.config.replica_lag_time_max;
        followers.committed_end(&self.assignment, self.stored_end_offset(), lag_max)
    }

    /// Advances the high watermark as far as possible, and completes the delayed requests that are
    /// satisfied.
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
        let log_start = self
            .leader_offsets
            .log_start_to_move_to(self.high_watermark);
        assert!(
            log_start.is_none_or(|start| start <= self.high_watermark),
            "uncommitted records would be deleted, up to {log_start:?}"
        );
        debug_assert!(self.last_stable_offset() <= self.high_watermark);
        effects.extend(log_start.map(Effect::MoveLogStart));
        if self.purgatory.is_empty() {
            return;
        }
        let stored = self.stored_end_offset();
        let released = self.purgatory.release(stored, self.high_watermark);
        effects.extend(
            released
                .into_iter()
                .map(|ticket| Effect::Respond(ticket, WriteOutcome::Done)),
        );
        self.release_deleted(effects);
    }

    /// Requests an ISR change if a follower lags or has caught up.
    fn maybe_change_isr(&mut self, effects: &mut Vec<Effect>) {
        let ends = (self.high_watermark, self.log_end);
        if let Some(followers) = &mut self.followers {
            let lag_max = self.config.replica_lag_time_max;
            let change = followers.propose_isr_change(&self.assignment, ends, lag_max);
            effects.extend(change.map(|change| Effect::AlterIsr(Box::new(change))));
        }
    }
}

#[cfg(test)]
mod tests;
