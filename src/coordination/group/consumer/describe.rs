//! Read-only views of a consumer group, and the validation of offset commits and fetches.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ConsumerGroup;
use super::state::Member;
use super::target::preferred_assignor;
use crate::config::GroupConfig;
use crate::group::epochs::{Committer, check_commit_epoch};
use crate::member::Client;
use crate::messages::{
    CommitOffset, CommitOffsets, ConsumerDescription, ConsumerMemberDescription, GroupError,
    Summary,
};
use milena_wire::protocol::consumer_offsets::{Assignment, Record};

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
        let member = self.state.members.get(&commit.identity.member_id);
        let committer = member.map(|member| Committer {
            epoch: member.epoch,
            is_classic: member.is_classic(),
        });
        let owned_since_epoch = |offset: &CommitOffset| {
            member
                .iter()
                .flat_map(|member| [&member.assigned, &member.pending_revocation])
                .find_map(|owned| owned.epoch_of(&offset.topic_id, offset.partition))
                .is_some_and(|epoch| commit.identity.generation >= epoch)
        };
        check_commit_epoch("consumer", commit, self.is_empty(), committer, || {
            commit.offsets.iter().all(owned_since_epoch)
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
