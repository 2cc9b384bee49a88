//! Starts rebalances without an operator.
//!
//! `milena.balance.enable` has two triggers. A broker that no balance has covered yet causes one balance, which
//! covers it even if an operator cancels it. A nearly full disk causes moves only to brokers that
//! stay well below the threshold. Neither reacts to the result of a rebalance, so replicas do not
//! oscillate, and manual reassignments stay until the next broker joins.

use std::time::Duration;

use super::{ADVANCE_INTERVAL, require_operations};
use crate::balance::DISK_FULL_PERCENT;
use crate::controller::Planner;
use crate::effective_config::EffectiveConfig;
use crate::image::Image;
use milena_settings::key;
use milena_wire::model::BrokerId;
use milena_wire::model::operations::Goal;

/// How long the live brokers must be unchanged, so that brokers that start together share a plan.
const JOIN_DELAY: Duration = Duration::from_secs(15);
/// How long the live brokers must be unchanged before pending replication factors are raised, and
/// how often that is repeated.
const FACTOR_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before disks are checked. It exceeds the default `file.delete.delay.ms`, after which
/// the space of moved replicas is free.
const DISK_DELAY: Duration = Duration::from_secs(120);

/// The state of the triggers.
#[derive(Debug, Default)]
pub(super) struct Triggers {
    alive: Vec<BrokerId>,
    /// The time since the last rebalance, change of `alive` or failover.
    quiet_for: Duration,
}

impl Triggers {
    pub(super) fn reset(&mut self) {
        self.quiet_for = Duration::ZERO;
    }
}

fn has_reassignments(image: &Image) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.special().is_reassigning())
}

impl Planner<'_, '_> {
    pub(super) fn balance_automatically(&mut self) {
        let alive: Vec<BrokerId> = self.image().alive_brokers().map(|it| it.id).collect();
        let triggers = &mut self.controller.operations.triggers;
        if triggers.alive != alive {
            triggers.alive = alive;
            triggers.reset();
        }
        triggers.quiet_for += ADVANCE_INTERVAL;
        let is_round = triggers
            .quiet_for
            .as_millis()
            .is_multiple_of(FACTOR_INTERVAL.as_millis());
        if is_round && self.raise_pending_factors() {
            return;
        }
        let config = self.config();
        let settings = EffectiveConfig::of_broker(self.image(), &config.tables, config.node);
        if !settings.read::<bool>(key!("milena.balance.enable")) {
            return;
        }
        let rate: u64 = settings.read(key!("milena.balance.max.bytes.per.second"));
        let Some(goal) = self.due_goal() else {
            return;
        };
        let is_blocked = has_reassignments(self.image());
        if !is_blocked && self.waits_for_moves(&goal) {
            return;
        }
        self.controller.operations.triggers.reset();
        if is_blocked {
            return;
        }
        // An empty balance is recorded too, because that covers the new brokers.
        if let Ok(proposal) = self.propose(&goal, &[])
            && (goal == Goal::Balance || proposal.plan.moves > 0)
        {
            self.start_rebalance(goal, proposal, (rate > 0).then_some(rate), true);
        }
    }

    fn due_goal(&self) -> Option<Goal> {
        let image = self.image();
        let Triggers { alive, quiet_for } = &self.controller.operations.triggers;
        require_operations(image).ok()?;
        if !alive.iter().all(|broker| self.loads().has_report(*broker)) {
            return None;
        }
        let last = image.operations.rebalance.as_ref();
        let is_new = |id: &BrokerId| last.is_none_or(|last| !last.balanced_brokers.contains(id));
        let is_steady = image
            .brokers
            .values()
            .all(|broker| !broker.fenced && !image.operations.is_in_maintenance(broker.id));
        if *quiet_for >= JOIN_DELAY && is_steady && alive.iter().any(is_new) {
            return Some(Goal::Balance);
        }
        let mut disks = alive.iter().filter_map(|broker| self.loads().disk(*broker));
        let is_full = disks.any(|disk| disk.percent_with(0) >= DISK_FULL_PERCENT);
        (*quiet_for >= DISK_DELAY && is_full).then_some(Goal::FreeDisks)
    }
}
