//! Moves a member from its current assignment to its target assignment (Kafka's
//! `CurrentAssignmentBuilder`).
//!
//! A member first revokes the partitions that are not in its target, and keeps its epoch until it
//! reports that it has. It then moves to the target epoch and receives the partitions that are
//! free. Invariant: a partition is assigned only when no member owns it or is still revoking it, so
//! it never has two owners.

use super::owned::OwnedPartitions;
use super::state::Member;
use crate::messages::GroupError;
use milena_wire::model::TopicId;
use milena_wire::protocol::consumer_offsets::{Assignment, MemberState};

/// The inputs for one reconciliation step of a member.
pub(super) struct Reconciliation<'a> {
    /// The member's current state.
    pub(super) member: &'a Member,
    /// The epoch of the target assignment.
    pub(super) target_epoch: i32,
    /// The member's target assignment.
    pub(super) target: &'a Assignment,
    /// Whether the subscription has just changed. Unsubscribed topics are then revoked even if the
    /// target still contains them.
    pub(super) subscription_changed: bool,
    /// The partitions that the member reports as owned, if the request includes them.
    pub(super) owned: Option<&'a Assignment>,
}

impl Reconciliation<'_> {
    /// Returns the member's next state, or `None` if it is unchanged. `is_taken` returns whether
    /// another member owns a partition or is still revoking it.
    pub(super) fn next(
        &self,
        is_subscribed: &mut dyn FnMut(&TopicId) -> bool,
        is_taken: &dyn Fn(&TopicId, i32) -> bool,
    ) -> Result<Option<Member>, GroupError> {
        let member = self.member;
        if !self.subscription_changed && member.is_reconciled_to(self.target_epoch) {
            return Ok(None);
        }
        let next = match member.state {
            MemberState::Stable if member.epoch == self.target_epoch => {
                self.drop_unsubscribed(is_subscribed)
            }
            MemberState::UnrevokedPartitions if self.may_still_own(&member.pending_revocation) => {
                if self.subscription_changed {
                    self.drop_unsubscribed(is_subscribed)
                } else {
                    None
                }
            }
            MemberState::Stable
            | MemberState::UnrevokedPartitions
            | MemberState::UnreleasedPartitions => {
                Some(self.advance(member.epoch, is_subscribed, is_taken))
            }
            MemberState::Unknown(_) => {
                if self.owned.is_none_or(|owned| !owned.is_empty()) {
                    return Err(GroupError::FencedMemberEpoch(
                        "The consumer group member is in an unknown state. It must abandon all its partitions and rejoin.".to_owned(),
                    ));
                }
                Some(self.advance(self.target_epoch, is_subscribed, is_taken))
            }
        };
        debug_assert!(
            next.as_ref().is_none_or(|next| next.epoch == member.epoch
                || matches!(member.state, MemberState::Unknown(_))
                || next.pending_revocation.is_empty()),
            "a member changes its epoch only after it has revoked its partitions"
        );
        Ok(next.filter(|next| next != member))
    }

    /// Whether the member may still own any of `partitions`. It may if it reported nothing.
    fn may_still_own(&self, partitions: &OwnedPartitions) -> bool {
        self.owned.is_none_or(|owned| partitions.intersects(owned))
    }

    /// Revokes the partitions of unsubscribed topics, without moving towards the target.
    fn drop_unsubscribed(&self, is_subscribed: &mut dyn FnMut(&TopicId) -> bool) -> Option<Member> {
        let member = self.member;
        let (kept, gone) = member.assigned.split(|topic, _| is_subscribed(topic));
        if gone.is_empty() {
            return None;
        }
        let mut pending = member.pending_revocation.clone();
        pending.add(&gone);
        let must_revoke = self.may_still_own(&pending);
        Some(Member {
            state: if must_revoke {
                MemberState::UnrevokedPartitions
            } else {
                member.state
            },
            previous_epoch: member.epoch,
            assigned: kept,
            pending_revocation: if must_revoke {
                pending
            } else {
                member.pending_revocation.clone()
            },
            ..member.clone()
        })
    }

    /// Moves the member as far towards its target as is currently possible.
    fn advance(
        &self,
        epoch: i32,
        is_subscribed: &mut dyn FnMut(&TopicId) -> bool,
        is_taken: &dyn Fn(&TopicId, i32) -> bool,
    ) -> Member {
        let member = self.member;
        let subscribed: Vec<(&TopicId, &Vec<i32>)> = self
            .target
            .iter()
            .filter(|(topic, _)| is_subscribed(topic))
            .collect();
        let (mut assigned, gone) = member.assigned.split(|topic, partition| {
            subscribed
                .binary_search_by(|(id, _)| (*id).cmp(topic))
                .is_ok_and(|place| subscribed[place].1.binary_search(&partition).is_ok())
        });
        if !gone.is_empty() && self.may_still_own(&gone) {
            return Member {
                epoch,
                previous_epoch: member.epoch,
                state: MemberState::UnrevokedPartitions,
                assigned,
                pending_revocation: gone,
                ..member.clone()
            };
        }
        let mut has_unreleased = false;
        for (topic, partitions) in subscribed {
            for partition in partitions {
                if assigned.contains(topic, *partition) {
                    continue;
                }
                if is_taken(topic, *partition) {
                    has_unreleased = true;
                } else {
                    assigned.insert(*topic, *partition, self.target_epoch);
                }
            }
        }
        Member {
            epoch: self.target_epoch,
            previous_epoch: member.epoch,
            state: if has_unreleased {
                MemberState::UnreleasedPartitions
            } else {
                MemberState::Stable
            },
            assigned,
            pending_revocation: OwnedPartitions::default(),
            ..member.clone()
        }
    }
}
