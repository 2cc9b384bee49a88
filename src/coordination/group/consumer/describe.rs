//! Read-only views of a consumer group, and the validation of offset commits and fetches.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ConsumerGroup;
use super::state::Member;
use super::target::preferred_assignor;
use crate::config::GroupConfig;
use crate::messages::{
    Client, CommitOffset, CommitOffsets, ConsumerDescription, ConsumerMemberDescription,
    GroupError, Summary,
};
use milena_wire::protocol::consumer_offsets::{Assignment, Record};

/// The first version of OffsetCommit that supports member epochs.
const COMMIT_VERSION_WITH_EPOCHS: i16 = 9;
/// The first version of TxnOffsetCommit that can return STALE_MEMBER_EPOCH (KIP-1319).
const STALE_MEMBER_EPOCH_IN_TRANSACTION_SINCE: i16 = 6;

impl ConsumerGroup {
    /// `Empty`, `Assigning`, `Reconciling` or `Stable`.
    pub fn state_name(&self) -> &'static str {
        let state = &self.state;
        let is_reconciled = |member: &Member| member.is_reconciled_to(state.target_epoch);
        if state.members.is_empty() {
            "Empty"
        } else if state.epoch > state.target_epoch {
            "Assigning"
        } else if state.members.values().all(is_reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Handles ConsumerGroupDescribe.
    pub fn describe(&self, config: &GroupConfig) -> ConsumerDescription {
        ConsumerDescription {
            state: self.state_name(),
            epoch: self.state.epoch,
            assignment_epoch: self.state.target_epoch,
            assignor: preferred_assignor(config, &self.state.votes)
                .cloned()
                .unwrap_or_else(|| Arc::from("uniform")),
            members: self
                .state
                .members
                .iter()
                .map(|(id, member)| self.describe_member(id, member))
                .collect(),
        }
    }

    fn describe_member(&self, id: &Arc<str>, member: &Member) -> ConsumerMemberDescription {
        // Partitions pending revocation are still owned by the member.
        let mut assigned = member.assigned.clone();
        assigned.add(&member.pending_revocation);
        let target = self.state.targets.get(id);
        let value = &member.value;
        ConsumerMemberDescription {
            member_id: Arc::clone(id),
            instance_id: value.instance_id.clone(),
            rack_id: value.rack_id.clone(),
            member_epoch: member.epoch,
            client: Client {
                id: Arc::clone(&value.client_id),
                host: Arc::clone(&value.client_host),
            },
            subscribed_topics: value.subscribed_topics.clone(),
            subscribed_regex: value.subscribed_regex.clone(),
            assigned: assigned.partitions(),
            target: target.map_or_else(Assignment::new, |target| Assignment::clone(target)),
            is_classic: member.is_classic(),
        }
    }

    /// Returns the group's ListGroups entry.
    pub fn summary(&self) -> Summary {
        Summary {
            group_id: Arc::clone(&self.id),
            protocol_type: Arc::from("consumer"),
            state: self.state_name(),
            group_type: "consumer",
        }
    }

    pub fn is_empty(&self) -> bool {
        self.state.members.is_empty()
    }

    /// Whether the log has no records of the group.
    pub fn is_gone(&self) -> bool {
        self.state.is_gone()
    }

    pub fn subscribed_topics(&self) -> BTreeSet<Arc<str>> {
        self.state.topics.keys().cloned().collect()
    }

    /// Whether any member subscribes to the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.state.topics.contains_key(topic)
    }

    /// Validates an offset commit (Kafka's `ConsumerGroup.validateOffsetCommit`).
    ///
    /// An older member epoch is accepted for partitions that the member has owned since that epoch
    /// (KIP-1251).
    pub fn check_commit(&self, commit: &CommitOffsets) -> Result<(), GroupError> {
        let identity = &commit.identity;
        if identity.generation < 0 && self.is_empty() {
            return Ok(());
        }
        let in_transaction = commit.transaction.is_some();
        let is_anonymous = identity.generation < 0
            && identity.member_id.is_empty()
            && identity.instance_id.is_none();
        if in_transaction && is_anonymous {
            // A transactional producer may omit the member id and epoch.
            return Ok(());
        }
        let member = self.member(&identity.member_id)?;
        if !in_transaction && !member.is_classic() && commit.version < COMMIT_VERSION_WITH_EPOCHS {
            return Err(GroupError::UnsupportedVersion(
                "OffsetCommit version 9 or above must be used by members using the consumer group protocol".to_owned(),
            ));
        }
        let owned_since_epoch = |offset: &CommitOffset| {
            member
                .assigned
                .epoch_of(&offset.topic_id, offset.partition)
                .or_else(|| {
                    member
                        .pending_revocation
                        .epoch_of(&offset.topic_id, offset.partition)
                })
                .is_some_and(|epoch| identity.generation >= epoch)
        };
        if identity.generation == member.epoch
            || identity.generation < member.epoch && commit.offsets.iter().all(owned_since_epoch)
        {
            return Ok(());
        }
        Err(match wrong_epoch(member) {
            // Older producers do not know this error code.
            GroupError::StaleMemberEpoch
                if in_transaction && commit.version < STALE_MEMBER_EPOCH_IN_TRANSACTION_SINCE =>
            {
                GroupError::IllegalGeneration
            }
            error => error,
        })
    }

    /// Validates the member id and epoch of an OffsetFetch (Kafka's `validateOffsetFetch`).
    pub fn check_fetch(&self, member_id: &str, member_epoch: i32) -> Result<(), GroupError> {
        let member = self.member(member_id)?;
        if member.epoch == member_epoch {
            Ok(())
        } else {
            Err(wrong_epoch(member))
        }
    }

    fn member(&self, id: &str) -> Result<&Member, GroupError> {
        self.state
            .members
            .get(id)
            .ok_or(GroupError::UnknownMemberId)
    }

    /// Returns tombstones for all records of the group, in the order that Kafka's replay requires.
    pub fn tombstones(&self) -> Vec<Record> {
        self.state.tombstones(&self.id)
    }
}

fn wrong_epoch(member: &Member) -> GroupError {
    if member.is_classic() {
        GroupError::IllegalGeneration
    } else {
        GroupError::StaleMemberEpoch
    }
}
