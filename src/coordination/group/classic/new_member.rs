//! First joins: assigns member ids (KIP-394) and adds members.
//!
//! Called by `join`. Invariant: an assigned id is pending until it joins, is refused, leaves or its
//! session expires. An id is never both pending and a member.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::member::{Member, duration};
use super::{ClassicGroup, Deadline, State, reject_join};
use crate::config::GroupConfig;
use crate::group::decisions::Decision;
use crate::group::sizes::RECORD_BYTES;
use crate::messages::{GroupError, Join};
use crate::{Now, Step, Ticket};
use milena_wire::model::Uuid;

/// How long a new member's join may stay parked. Its client cannot send heartbeats yet and may be
/// gone; a live client joins again. The value is Kafka's and is not configurable.
pub(super) const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The maximum number of pending member ids per group. Each costs the client one small request, but
/// occupies broker memory for a session timeout. They do not count towards `group.max.size`.
pub(super) const PENDING_MEMBERS_MAX: usize = 10_000;

impl ClassicGroup {
    /// Handles a join without a member id. The protocols have been validated.
    pub(super) fn join_new(
        &mut self,
        now: Now,
        config: &GroupConfig,
        join: Join,
        ticket: Ticket,
        step: &mut Step,
    ) {
        let member_id = new_member_id(&join);
        if self.members.contains(&member_id) || self.pending.contains(&member_id) {
            // The random id collides with an existing one. The client will retry.
            reject_join(ticket, GroupError::UnknownMemberId, Arc::from(""), step);
            return;
        }
        let instance_id = join.instance_id.as_deref();
        match instance_id.and_then(|instance_id| self.members.of_instance(instance_id)) {
            Some(old) => {
                let old = old.clone();
                self.replace_static_member(now, &old, member_id, join, ticket, step);
            }
            None if instance_id.is_none() && join.requires_known_member_id => {
                self.add_pending_member(now, member_id, &join, ticket, step);
            }
            None => self.add_member(now, config, member_id, join, ticket, step),
        }
    }

    /// Handles a join with a pending member id.
    pub(super) fn join_pending(
        &mut self,
        now: Now,
        config: &GroupConfig,
        join: Join,
        ticket: Ticket,
        step: &mut Step,
    ) {
        let member_id = join.member_id.clone();
        if join.instance_id.is_some() {
            let sentence = "a static member cannot join with a member id that was assigned to a dynamic member";
            let error = GroupError::InvalidRequest(sentence.to_owned());
            reject_join(ticket, error, member_id, step);
            return;
        }
        self.add_member(now, config, member_id, join, ticket, step);
    }

    /// Forgets the pending id of a client whose join was refused, so that the join phase does not
    /// wait for it.
    pub(in crate::group) fn handle_join_refused(&mut self, now: Now, member_id: &Arc<str>) -> Step {
        let mut step = Step::none();
        if self.pending.contains(member_id) {
            self.remove_member(member_id, &mut step);
            self.complete_join_if_all_joined(now, &mut step);
        }
        step
    }

    /// Replies with MEMBER_ID_REQUIRED and a new id, so that a client that times out and retries
    /// does not leave orphaned members.
    fn add_pending_member(
        &mut self,
        now: Now,
        member_id: Arc<str>,
        join: &Join,
        ticket: Ticket,
        step: &mut Step,
    ) {
        if self.pending.len() >= PENDING_MEMBERS_MAX {
            reject_join(ticket, GroupError::GroupMaxSizeReached, Arc::from(""), step);
            return;
        }
        self.pending.insert(member_id.clone());
        let bytes = RECORD_BYTES + member_id.len();
        self.pending_id_bytes_max = self.pending_id_bytes_max.max(bytes);
        self.deadlines.set(
            Deadline::Session(member_id.clone()),
            now.moment + duration(join.session_timeout_ms),
        );
        reject_join(ticket, GroupError::MemberIdRequired, member_id, step);
    }

    fn add_member(
        &mut self,
        now: Now,
        config: &GroupConfig,
        member_id: Arc<str>,
        join: Join,
        ticket: Ticket,
        step: &mut Step,
    ) {
        if let Some(initial) = &mut self.initial {
            initial.has_new_member = true;
        }
        if self.members.is_empty() {
            self.protocol_type = Some(join.protocol_type);
        }
        self.pending.remove(&member_id);
        self.members.insert(Member {
            id: member_id.clone(),
            instance_id: join.instance_id,
            client: join.client,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols,
            assignment: Bytes::new(),
            join: Some(ticket),
            sync: None,
            is_new: true,
        });
        self.record_decision(&member_id, |label, _| Decision::Joined(label));
        self.deadlines.set(
            Deadline::Session(member_id),
            now.moment + NEW_MEMBER_JOIN_TIMEOUT,
        );
        if self.state == State::Empty {
            self.begin_initial_rebalance(now, config.initial_rebalance_delay);
        } else {
            self.rebalance_or_complete(now, step);
        }
    }
}

/// Generates `client.id-UUID`, or `group.instance.id-UUID` for a static member.
fn new_member_id(join: &Join) -> Arc<str> {
    let prefix = join.instance_id.as_ref().unwrap_or(&join.client.id);
    let mut id = String::with_capacity(prefix.len() + 37);
    id.push_str(prefix);
    id.push('-');
    push_canonical(&mut id, join.fresh);
    Arc::from(id)
}

/// Formats a UUID as Java's `UUID.toString` does.
fn push_canonical(text: &mut String, Uuid(bytes): Uuid) {
    for (place, byte) in bytes.iter().enumerate() {
        if matches!(place, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        let _ = write!(text, "{byte:02x}");
    }
}
