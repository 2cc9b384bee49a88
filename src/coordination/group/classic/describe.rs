//! Read-only views of a classic group: DescribeGroups, ListGroups, and the subscriptions that
//! protect offsets from deletion.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{ClassicGroup, State};
use crate::messages::{ClassicDescription, ClassicMemberDescription, GroupError, Summary};

impl ClassicGroup {
    /// Returns Kafka's name for the current state.
    pub fn state(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::PreparingRebalance => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }

    /// Handles DescribeGroups. The protocol and member metadata are included only if the group is
    /// stable.
    pub fn describe(&self) -> ClassicDescription {
        let protocol = self.protocol.clone().filter(|_| self.is_stable());
        let members = self.members.iter().map(|member| ClassicMemberDescription {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client: member.client.clone(),
            metadata: protocol
                .as_deref()
                .and_then(|protocol| member.metadata(protocol).cloned())
                .unwrap_or_default(),
            assignment: member.assignment.clone(),
        });
        ClassicDescription {
            state: self.state(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: members.collect(),
            protocol: protocol.unwrap_or_default(),
        }
    }

    /// Returns the group's ListGroups entry.
    pub fn summary(&self) -> Summary {
        Summary {
            group_id: self.id.clone(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            state: self.state(),
            group_type: "classic",
        }
    }

    /// Returns the subscribed topics as of the last completed join phase. `None` if the members are
    /// not consumers or their metadata cannot be parsed.
    pub fn subscribed_topics(&self) -> Option<&BTreeSet<Arc<str>>> {
        self.subscribed_topics.as_ref()
    }

    /// Whether offsets of the topic may be in use. An unknown consumer subscription matches every
    /// topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Validates OffsetDelete. Consumers are checked per topic; other protocol types require an
    /// empty group.
    pub fn check_delete_offsets(&self) -> Result<(), GroupError> {
        if self.is_empty() || self.uses_consumer_protocol() {
            Ok(())
        } else {
            Err(GroupError::NonEmptyGroup)
        }
    }

    /// Validates DeleteGroups.
    pub fn check_delete(&self) -> Result<(), GroupError> {
        if self.is_empty() {
            Ok(())
        } else {
            Err(GroupError::NonEmptyGroup)
        }
    }
}
