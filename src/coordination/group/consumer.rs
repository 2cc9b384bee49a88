//! The consumer rebalance protocol (KIP-848), in which the coordinator computes the assignment.
//!
//! [`super::Group`] owns a [`ConsumerGroup`]. A heartbeat updates a member's metadata, which may
//! bump the group epoch. When the group epoch is ahead of the target assignment, a new target is
//! computed. Each member is then reconciled with its target during its own heartbeats.
//!
//! Invariants: the hard state (`state`) changes only in [`ConsumerGroup::replay`], and a
//! partition has at most one owner.

mod classic_members;
mod describe;
mod downgrade;
mod explain;
mod fencing;
mod heartbeat;
mod membership;
mod owned;
mod permission_check;
mod permissions;
mod plan;
mod reconcile;
mod regexes;
mod sessions;
mod state;
mod target;
mod upgrade;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use self::plan::{Downgrade, Protocols};
pub use self::upgrade::CannotUpgrade;
use crate::member::ConsumerHeartbeatReply;

use self::heartbeat::{LEAVING, LEAVING_STATIC, Outcome};
use self::permissions::Permissions;
use self::plan::{Context, Plan};
use self::sessions::Deadline;
use self::state::{Member, State, regex_of};
use super::super::config::GroupConfig;
use super::super::messages::{ConsumerHeartbeat, GroupError, Reply};
use super::super::topics::Topics;
use super::super::{Now, Step, Ticket};
use super::decisions::Decision;
use super::sessions::{Sessions, as_milliseconds, milliseconds};
use super::topic_cache::TopicCache;
use milena_wire::model::Moment;
use milena_wire::protocol::consumer_offsets::{MemberState, Record};

/// The state machine of one consumer group.
#[derive(Debug)]
pub struct ConsumerGroup {
    id: Arc<str>,
    state: State,
    sessions: Sessions<Deadline>,
    known: TopicCache,
    permissions: Permissions,
    /// Whether the subscribed topics may have changed since their hash was stored.
    metadata_is_stale: bool,
    /// Set if the last step planned a downgrade to the classic protocol.
    downgrade: Option<Downgrade>,
    /// Decisions not yet moved into the group's history.
    decisions: Vec<Decision>,
}

/// The maximum number of members fenced in one step, so that its records fit in a batch.
const FENCED_MAX: usize = 1_000;
/// An upper bound on the size of a member tombstone, excluding the group and member ids.
const TOMBSTONE_BYTES: usize = 48;
/// The backoff for regex resolution after a failed append.
const RESOLUTION_RETRY_AFTER: Duration = Duration::from_secs(10);

impl ConsumerGroup {
    /// Creates a group without any state.
    pub fn new(id: Arc<str>) -> ConsumerGroup {
        ConsumerGroup {
            id,
            state: State::default(),
            sessions: Sessions::default(),
            known: TopicCache::default(),
            permissions: Permissions::default(),
            metadata_is_stale: true,
            downgrade: None,
            decisions: Vec::new(),
        }
    }

    /// Applies a record. This is the only way the hard state changes.
    pub fn replay(&mut self, record: &Record) {
        self.state.replay(record);
    }

    /// Returns a snapshot of the hard state for comparison.
    #[cfg(test)]
    pub(super) fn hard_state(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        self.state.clone()
    }

    /// Handles ConsumerGroupHeartbeat.
    pub fn handle_heartbeat(
        &mut self,
        now: Now,
        config: &GroupConfig,
        request: &ConsumerHeartbeat,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> Step {
        if let Some(reply) = self.heartbeat_without_change(now, config, request) {
            return Step::reply(ticket, Reply::ConsumerHeartbeat(Ok(reply)));
        }
        let outcome = heartbeat::validate(request, &config.consumer_assignors).and_then(|()| {
            if request.member_epoch == LEAVING || request.member_epoch == LEAVING_STATIC {
                self.leave(now, config, request, topics)
            } else {
                self.heartbeat(now, config, request, topics)
            }
        });
        match outcome {
            Ok((records, reply)) => Step {
                records,
                replies: vec![(ticket, Reply::ConsumerHeartbeat(Ok(reply)))],
                ..Step::default()
            },
            Err(error) => Step::reply(ticket, Reply::ConsumerHeartbeat(Err(error))),
        }
    }

    /// The fast path for the common case: a reconciled member whose heartbeat changes nothing.
    fn heartbeat_without_change(
        &mut self,
        now: Now,
        config: &GroupConfig,
        request: &ConsumerHeartbeat,
    ) -> Option<ConsumerHeartbeatReply> {
        let (id, member) = self.state.members.get_key_value(&request.member_id)?;
        if self.metadata_is_stale
            || self.state.epoch > self.state.target_epoch
            || !heartbeat::is_without_change(member, request, self.state.target_epoch)
        {
            return None;
        }
        if let Some(access) = &request.access
            && let Some(expression) = regex_of(&member.value)
            && !(self.permissions.has_access(id, access)
                && self
                    .permissions
                    .is_current(id, expression, &self.state.regexes))
        {
            return None;
        }
        let end = now.moment + config.consumer_session_timeout;
        self.sessions.extend(id, end);
        Some(ConsumerHeartbeatReply {
            member_id: Arc::clone(id),
            member_epoch: member.epoch,
            heartbeat_interval_ms: interval_ms(config),
            assignment: None,
        })
    }

    fn heartbeat(
        &mut self,
        now: Now,
        config: &GroupConfig,
        request: &ConsumerHeartbeat,
        topics: &dyn Topics,
    ) -> Result<(Vec<Record>, ConsumerHeartbeatReply), GroupError> {
        let is_stale = self.metadata_is_stale;
        let mut plan = self.plan(now, config, topics);
        let outcome = plan.heartbeat(request, is_stale)?;
        let records = std::mem::take(&mut plan.records);
        let replaced = plan.replaced.take();
        let regexes = plan.regex_deadline(&outcome.member);
        let decisions = std::mem::take(&mut plan.decisions);
        self.decisions.extend(decisions);
        self.metadata_is_stale = false;
        if let Some(replaced) = replaced {
            self.sessions.forget(&replaced);
            self.permissions.forget(&replaced);
        }
        if let Some(deadline) = regexes {
            self.sessions.set(Deadline::RegexRefresh, deadline);
        }
        self.update_member_timers(now, config, &outcome);
        Ok((records, heartbeat::response(&outcome, interval_ms(config))))
    }

    /// Updates a member's timers after its heartbeat or join.
    fn update_member_timers(&mut self, now: Now, config: &GroupConfig, outcome: &Outcome) {
        if !outcome.member.is_classic() {
            // It may have been a classic member until now.
            let id = &outcome.id;
            self.sessions.stop(&Deadline::Join(Arc::clone(id)));
            self.sessions.stop(&Deadline::Sync(Arc::clone(id)));
        }
        let end = now.moment + session_timeout(config, &outcome.member);
        self.sessions.extend(&outcome.id, end);
        if outcome.is_reconciled {
            self.update_revocation_timer(now, &outcome.id, &outcome.member);
        }
    }

    fn update_revocation_timer(&mut self, now: Now, id: &Arc<str>, member: &Member) {
        let deadline = Deadline::Revocation(Arc::clone(id));
        // Classic members have join and sync deadlines instead.
        if member.state == MemberState::UnrevokedPartitions && !member.is_classic() {
            let at = now.moment + milliseconds(member.value.rebalance_timeout_ms);
            self.sessions.set(deadline, at);
        } else {
            self.sessions.stop(&deadline);
        }
    }

    fn leave(
        &mut self,
        now: Now,
        config: &GroupConfig,
        request: &ConsumerHeartbeat,
        topics: &dyn Topics,
    ) -> Result<(Vec<Record>, ConsumerHeartbeatReply), GroupError> {
        let mut plan = self.plan(now, config, topics);
        let id = plan.find_leaving(request)?;
        let is_away = request.member_epoch == LEAVING_STATIC && request.instance_id.is_some();
        let records = if is_away {
            plan.leave_temporarily(&id);
            let records = std::mem::take(&mut plan.records);
            self.sessions.stop(&Deadline::Revocation(Arc::clone(&id)));
            self.record_decision(&id, Decision::LeftTemporarily);
            records
        } else {
            let gone = BTreeSet::from([Arc::clone(&id)]);
            self.record_decision(&id, |label| Decision::left(label, None));
            self.fence(now, config, &gone, topics).records
        };
        let reply = ConsumerHeartbeatReply {
            member_id: id,
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        };
        Ok((records, reply))
    }

    /// Handles expired deadlines: fences members that timed out, or refreshes regex subscriptions.
    pub fn handle_timeout(&mut self, now: Now, config: &GroupConfig, topics: &dyn Topics) -> Step {
        let mut fenced = BTreeSet::new();
        let mut resolve = false;
        // Tombstones get half a batch; the rest is reserved for the step's other records.
        let mut bytes_left = config.batch_bytes_max / 2;
        while fenced.len() < FENCED_MAX
            && bytes_left > 0
            && let Some(deadline) = self.sessions.expire(now.moment)
        {
            match deadline {
                Deadline::RegexRefresh => resolve = true,
                Deadline::Session(ref member)
                | Deadline::Revocation(ref member)
                | Deadline::Join(ref member)
                | Deadline::Sync(ref member) => {
                    self.record_timeout(config, &deadline, member);
                    let member = Arc::clone(member);
                    let tombstone = self.id.len() + member.len() + TOMBSTONE_BYTES;
                    bytes_left = bytes_left.saturating_sub(3 * tombstone);
                    fenced.insert(member);
                }
            }
        }
        if !fenced.is_empty() {
            if resolve {
                // Both may bump the group epoch, so resolve in the next step.
                self.sessions.set(Deadline::RegexRefresh, now.moment);
            }
            return self.fence(now, config, &fenced, topics);
        }
        if resolve {
            return self.refresh_topic_metadata(now, config, topics);
        }
        Step::none()
    }

    /// Removes members and their timers.
    fn fence(
        &mut self,
        now: Now,
        config: &GroupConfig,
        gone: &BTreeSet<Arc<str>>,
        topics: &dyn Topics,
    ) -> Step {
        let mut plan = self.plan(now, config, topics);
        plan.fence_members(gone);
        let downgrade = plan.downgrade.take();
        let step = records(plan);
        self.downgrade = downgrade;
        for member in gone {
            self.sessions.forget(member);
            self.permissions.forget(member);
        }
        step
    }

    /// Returns the downgrade that the last step planned, if any.
    pub fn take_downgrade(&mut self) -> Option<Downgrade> {
        self.downgrade.take()
    }

    /// Bumps the group epoch if a subscribed topic was created, expanded or deleted.
    pub fn handle_topics_changed(
        &mut self,
        now: Now,
        config: &GroupConfig,
        topics: &dyn Topics,
    ) -> Step {
        if self.is_empty() {
            self.metadata_is_stale = true;
            return Step::none();
        }
        self.refresh_topic_metadata(now, config, topics)
    }

    /// Resolves the regexes if that is allowed yet, and compares the subscribed topics with the
    /// stored hash.
    fn refresh_topic_metadata(
        &mut self,
        now: Now,
        config: &GroupConfig,
        topics: &dyn Topics,
    ) -> Step {
        let mut plan = self.plan(now, config, topics);
        let members = &plan.context.state.regex_members;
        let next_resolution = plan.next_resolution();
        let wait = if next_resolution > now.wall {
            // Too early to resolve; check again when it is allowed.
            until(now, next_resolution.0)
        } else {
            config.consumer_regex_refresh_interval
        };
        let has_regexes = !members.is_empty();
        let changed = plan.resolve_regexes(members);
        let hash = plan.metadata_hash(None, None);
        let changed = changed || hash != plan.context.state.metadata_hash;
        if changed {
            plan.bump_epoch(hash);
        }
        let step = records(plan);
        self.decisions
            .extend(changed.then_some(Decision::TopicsChanged));
        self.metadata_is_stale = false;
        if has_regexes {
            self.sessions.set(Deadline::RegexRefresh, now.moment + wait);
        } else {
            self.sessions.stop(&Deadline::RegexRefresh);
        }
        step
    }

    /// Starts all sessions after loading, so that the time without a coordinator does not count
    /// against the members.
    pub fn handle_loaded(&mut self, now: Now, config: &GroupConfig) -> Step {
        self.sessions.clear();
        self.permissions = Permissions::default();
        self.downgrade = None;
        self.metadata_is_stale = true;
        let members: Vec<(Arc<str>, Member)> = self
            .state
            .members
            .iter()
            .map(|(id, member)| (Arc::clone(id), member.clone()))
            .collect();
        for (id, member) in members {
            let end = now.moment + session_timeout(config, &member);
            self.sessions.extend(&id, end);
            self.update_revocation_timer(now, &id, &member);
        }
        if !self.state.regex_members.is_empty() {
            self.sessions.set(Deadline::RegexRefresh, now.moment);
        }
        Step::none()
    }

    /// Rebuilds the soft state from the hard state after a failed append.
    pub fn handle_append_failed(&mut self, now: Now, config: &GroupConfig) -> Step {
        let step = self.handle_loaded(now, config);
        if !self.state.regex_members.is_empty() {
            // Back off, or a log that keeps rejecting the resolution would cause a busy loop.
            let at = now.moment + RESOLUTION_RETRY_AFTER;
            self.sessions.set(Deadline::RegexRefresh, at);
        }
        step
    }

    /// Returns when to call [`ConsumerGroup::handle_timeout`]. Nothing may turn out to be due then.
    pub fn next_timeout(&self) -> Option<Moment> {
        self.sessions.next()
    }

    fn plan<'a>(
        &'a mut self,
        now: Now,
        config: &'a GroupConfig,
        topics: &'a dyn Topics,
    ) -> Plan<'a> {
        Plan::new(Context {
            group: &self.id,
            config,
            now,
            state: &self.state,
            known: &mut self.known,
            permissions: &mut self.permissions,
            topics,
        })
    }
}

fn records(plan: Plan<'_>) -> Step {
    Step {
        records: plan.records,
        ..Step::default()
    }
}

fn session_timeout(config: &GroupConfig, member: &Member) -> Duration {
    match &member.value.classic {
        Some(classic) => milliseconds(classic.session_timeout_ms),
        None => config.consumer_session_timeout,
    }
}

fn interval_ms(config: &GroupConfig) -> i32 {
    as_milliseconds(config.consumer_heartbeat_interval)
}

/// Returns the time remaining until a wall-clock timestamp.
fn until(now: Now, wall_ms: i64) -> Duration {
    let wait = wall_ms.saturating_sub(now.wall.0);
    Duration::from_millis(u64::try_from(wait).unwrap_or(0))
}
