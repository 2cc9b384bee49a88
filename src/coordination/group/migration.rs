//! Online migration between the classic and the consumer protocol (KIP-848,
//! `group.consumer.migration.policy`).
//!
//! A classic group of consumers is upgraded when a consumer-protocol member joins. A consumer group
//! is downgraded when its last consumer-protocol member leaves. Each migration is a single step
//! with the tombstones of the old group and the records of the new one. Soft state that the records
//! lack, such as sessions and supported protocols, is kept here until the records are replayed.

use std::sync::Arc;

use super::Group;
use super::classic::ClassicGroup;
use super::consumer::{CannotUpgrade, ConsumerGroup, Downgrade};
use super::decisions::Decision;
use crate::config::GroupConfig;
use crate::messages::{ConsumerHeartbeat, GroupError, Reply};
use crate::topics::Topics;
use crate::{Now, Step, Ticket};
use milena_wire::protocol::consumer_offsets::Record;

/// A migration that is planned but not yet replayed.
#[derive(Debug, Default)]
pub(super) struct Migration {
    /// The planned consumer group.
    upgrade: Option<Box<ConsumerGroup>>,
    /// The soft state for the planned classic group.
    downgrade: Option<Downgrade>,
}

impl Group {
    /// Upgrades a non-empty classic group because a consumer-protocol member joins it.
    pub(super) fn upgrade(
        &mut self,
        now: Now,
        heartbeat: &ConsumerHeartbeat,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> Step {
        let refused = |error| Step::reply(ticket, Reply::ConsumerHeartbeat(Err(error)));
        let Some(classic) = self.kinds.get_mut::<ClassicGroup>() else {
            return refused(GroupError::UnknownMemberId);
        };
        if let Err(error) = check_upgrade(&self.id, &self.config, classic) {
            return refused(error);
        }
        let planned = ConsumerGroup::from_classic(&self.id, now, &self.config, classic, topics);
        let (mut group, mut records) = match planned {
            Ok(planned) => planned,
            Err(why) => return refused(cannot_upgrade(&self.id, why)),
        };
        let joining = group.handle_heartbeat(now, &self.config, heartbeat, ticket, topics);
        if joining.records.is_empty() {
            // The join was rejected, so the group stays classic.
            return joining;
        }
        if classic.is_stored() {
            let tombstone = Record::ClassicGroup {
                group: Arc::clone(&self.id),
                value: None,
            };
            records.insert(0, tombstone);
        }
        self.decisions.note(now.wall, Decision::Upgraded);
        for decision in group.take_decisions() {
            self.decisions.note(now.wall, decision);
        }
        // Members with a pending join or sync must rejoin, now as members of the consumer group.
        let released = classic.release_parked(&GroupError::RebalanceInProgress);
        self.migration.upgrade = Some(Box::new(group));
        Step {
            records,
            ..Step::default()
        }
        .then(joining)
        .then(released)
    }

    /// Applies a record of a consumer group. The first one completes a planned upgrade.
    pub(super) fn replay_consumer(&mut self, record: &Record) {
        let is_tombstone = record.is_tombstone();
        let planned = self.migration.upgrade.take_if(|_| !is_tombstone);
        if planned.is_some() {
            // A classic group that was never stored gets no tombstone, so drop it here.
            self.kinds.remove::<ClassicGroup>();
        }
        let create = || match planned {
            Some(planned) => ConsumerGroup::from_planned(*planned),
            None => ConsumerGroup::new(Arc::clone(&self.id)),
        };
        self.kinds
            .replay(is_tombstone, create, |consumer| consumer.replay(record));
    }

    /// Picks up a planned downgrade. Called after each step of the consumer group.
    pub(super) fn take_planned_downgrade(&mut self) {
        let downgrade = self.kinds.get_mut().and_then(ConsumerGroup::take_downgrade);
        self.migration.downgrade = downgrade;
    }

    /// Completes a planned downgrade after the classic group's record was replayed.
    pub(super) fn finish_downgrade(&mut self) {
        let (Some(downgrade), Some(classic)) = (
            self.migration.downgrade.take(),
            self.kinds.get_mut::<ClassicGroup>(),
        ) else {
            return;
        };
        self.decisions
            .note(downgrade.now.wall, Decision::Downgraded);
        for (member_id, protocols) in downgrade.protocols {
            classic.restore_protocols(&member_id, protocols);
        }
        let mut step = classic.handle_loaded(downgrade.now, &self.config);
        if downgrade.must_rebalance {
            step = step.then(classic.begin_rebalance(downgrade.now));
        }
        // No member has rejoined yet, so there are no replies and no records.
        debug_assert_eq!(step, Step::none());
    }

    /// Cancels a migration whose append failed. The group keeps its previous protocol.
    pub(super) fn drop_migration(&mut self, now: Now) -> Step {
        self.migration.downgrade = None;
        match (
            self.migration.upgrade.take(),
            self.kinds.get_mut::<ClassicGroup>(),
        ) {
            // Members whose pending joins were rejected need a session timer again.
            (Some(_), Some(classic)) => classic.handle_loaded(now, &self.config),
            _ => Step::none(),
        }
    }
}

/// Kafka's `validateOnlineUpgrade`.
fn check_upgrade(id: &str, config: &GroupConfig, classic: &ClassicGroup) -> Result<(), GroupError> {
    let refuse = |why: &str| {
        Err(GroupError::GroupIdNotFound(format!(
            "Cannot upgrade classic group {id} to consumer group because {why}."
        )))
    };
    if !config.consumer_migration_policy.may_upgrade() {
        return refuse("online upgrade is disabled");
    }
    if !classic.uses_consumer_protocol() {
        return refuse("the group does not use the consumer embedded protocol");
    }
    if classic.members().len() > config.consumer_members_max {
        return refuse("the group size exceeds the consumer group maximum size");
    }
    Ok(())
}

fn cannot_upgrade(id: &str, why: CannotUpgrade) -> GroupError {
    let why = match why {
        CannotUpgrade::Malformed => "the embedded consumer protocol is malformed.",
        CannotUpgrade::CustomAssignor => {
            "an unsupported custom assignor is in use. Switch to a default assignor before upgrading again."
        }
    };
    GroupError::GroupIdNotFound(format!(
        "Cannot upgrade classic group {id} to consumer group because {why}"
    ))
}
