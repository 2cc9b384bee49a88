//! Dispatches membership requests to the classic group, the consumer group, or a migration between
//! the two.

use std::sync::Arc;

use super::interface::Membership;
use crate::messages::{
    ConsumerHeartbeat, GroupError, Identity, Join, JoinError, LeavingMember, Reply, Sync,
};
use crate::topics::Topics;
use crate::{GroupStep, Now, Step, Ticket};
use milena_wire::model::CONSUMER_OFFSETS;

use super::Group;
use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::epochs::JOINING;
use super::kind::Kind;

/// The maximum number of protocols per member. Clients send only a few, and each is compared with
/// those of every other member.
const PROTOCOLS_MAX: usize = 100;
/// The longest string that group records and old response versions can encode.
const NAME_BYTES_MAX: usize = i16::MAX as usize;
/// The length of the `-UUID` suffix of a member id.
const ID_SUFFIX_BYTES: usize = 37;

/// Rejects a member that could never be persisted, before other members wait for it. Kafka accepts
/// such a member and fails the whole group when the leader syncs.
fn check_size(join: &Join, batch_bytes_max: usize) -> Result<(), GroupError> {
    let refuse = |what: String| Err(GroupError::InvalidRequest(what));
    let is_short = |name: &str| name.len() <= NAME_BYTES_MAX - ID_SUFFIX_BYTES;
    let mut names = join.protocols.iter().map(|(name, _)| name);
    if !is_short(&join.client.id)
        || !join.instance_id.as_deref().is_none_or(is_short)
        || !is_short(&join.protocol_type)
        || !names.all(|name| is_short(name))
    {
        let longest = NAME_BYTES_MAX - ID_SUFFIX_BYTES;
        return refuse(format!(
            "client.id, group.instance.id or a protocol's name is longer than {longest} bytes"
        ));
    }
    if join.protocols.len() > PROTOCOLS_MAX {
        let named = join.protocols.len();
        return refuse(format!(
            "the member lists {named} protocols; the maximum is {PROTOCOLS_MAX}"
        ));
    }
    match join
        .protocols
        .iter()
        .map(|(_, metadata)| metadata.len())
        .max()
    {
        Some(size) if size > batch_bytes_max => refuse(format!(
            "the member's metadata of {size} bytes exceeds the limit of {batch_bytes_max}; set a higher max.message.bytes for {CONSUMER_OFFSETS}, or subscribe to fewer topics"
        )),
        _ => Ok(()),
    }
}

impl Group {
    pub(super) fn join(
        &mut self,
        now: Now,
        join: Join,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> GroupStep {
        let bytes_max = self
            .config
            .batch_bytes_max
            .max(self.config.large_batch_bytes_max);
        if let Err(error) = check_size(&join, bytes_max) {
            let member_id = join.member_id;
            let refused = Err(JoinError { error, member_id });
            return Step::reply(ticket, Reply::Join(refused));
        }
        let is_incompatible = match self.kinds.kind() {
            Some(Kind::Share(_)) => true,
            Some(Kind::Streams(streams)) => !streams.is_empty(),
            _ => false,
        };
        if is_incompatible {
            let refused = JoinError {
                error: GroupError::InconsistentGroupProtocol,
                member_id: Arc::default(),
            };
            return Step::reply(ticket, Reply::Join(Err(refused)));
        }
        if let Some(consumer) = self.kinds.get_mut::<ConsumerGroup>()
            && !consumer.is_empty()
        {
            let step = consumer.handle_join(now, &self.config, &join, ticket, topics);
            self.take_planned_downgrade();
            return step.widen();
        }
        let classic = self
            .kinds
            .switch_to(|| ClassicGroup::new(Arc::clone(&self.id)));
        let step = classic.handle_join(now, &self.config, join, ticket);
        self.kinds.with_replaced_deleted(step.widen())
    }

    /// Restores the previous type if the failed append was to make the group classic. Unlike the
    /// other types, a classic group can have members before it has a record.
    pub(super) fn cancel_change_to_classic(&mut self) -> Step {
        if self.kinds.is_changing()
            && let Some(classic) = self.kinds.get_mut::<ClassicGroup>()
            && !classic.is_stored()
        {
            let step = classic.release_parked(&GroupError::CoordinatorNotAvailable);
            self.kinds.remove::<ClassicGroup>();
            return step;
        }
        Step::none()
    }

    pub(super) fn sync(
        &mut self,
        now: Now,
        sync: Sync,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> Step {
        if let Some(consumer) = self.kinds.get_mut::<ConsumerGroup>() {
            return consumer.handle_sync(now, &self.config, &sync, ticket, topics);
        }
        if let Some(classic) = self.kinds.get_mut::<ClassicGroup>() {
            return classic.handle_sync(now, sync, ticket);
        }
        let error = match self.kinds.current() {
            Some(other) if !other.is_empty() => GroupError::InconsistentGroupProtocol,
            _ => GroupError::UnknownMemberId,
        };
        Step::reply(ticket, Reply::Sync(Err(error)))
    }

    pub(super) fn heartbeat(&mut self, now: Now, identity: Identity, ticket: Ticket) -> Step {
        if let Some(consumer) = self.kinds.get_mut::<ConsumerGroup>() {
            return consumer.handle_classic_heartbeat(now, &self.config, &identity, ticket);
        }
        match self.kinds.get_mut::<ClassicGroup>() {
            Some(classic) => classic.handle_heartbeat(now, &identity, ticket),
            None => Step::reply(ticket, Reply::Heartbeat(Err(GroupError::UnknownMemberId))),
        }
    }

    pub(super) fn leave(
        &mut self,
        now: Now,
        leaving: Vec<LeavingMember>,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> Step {
        if let Some(consumer) = self.kinds.get_mut::<ConsumerGroup>() {
            let step = consumer.handle_leave(now, &self.config, &leaving, ticket, topics);
            self.take_planned_downgrade();
            return step;
        }
        match self.kinds.get_mut::<ClassicGroup>() {
            Some(classic) => classic.handle_leave(now, &leaving, ticket),
            // Kafka returns UNKNOWN_MEMBER_ID for each member instead of a top-level error.
            None => {
                let results = leaving.iter().map(|_| Err(GroupError::UnknownMemberId));
                Step::reply(ticket, Reply::Leave(Ok(results.collect())))
            }
        }
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        now: Now,
        heartbeat: &ConsumerHeartbeat,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> GroupStep {
        let joins = heartbeat.member_epoch == JOINING;
        match self.kinds.kind() {
            Some(Kind::Consumer(_)) => {}
            Some(Kind::Classic(classic)) if joins && !classic.is_empty() => {
                return self.upgrade(now, heartbeat, ticket, topics).widen();
            }
            Some(Kind::Classic(_)) | None if joins => {}
            _ => {
                let error = self.not_found("consumer group");
                return Step::reply(ticket, Reply::ConsumerHeartbeat(Err(error)));
            }
        }
        let consumer = self
            .kinds
            .switch_to(|| ConsumerGroup::new(Arc::clone(&self.id)));
        let step = consumer.handle_heartbeat(now, &self.config, heartbeat, ticket, topics);
        self.take_planned_downgrade();
        self.kinds.with_replaced_deleted(step.widen())
    }
}
