//! Rebalances and broker modes: balancing, decommissioning, replication factor changes and
//! maintenance mode.
//!
//! A rebalance is planned once ([`goals`]), stored in the metadata log with all its moves, and
//! executed a few moves at a time ([`execution`]). Its throttle is part of that state, so it ends
//! with the rebalance and never touches the replication throttles in the configuration.
//!
//! Invariant: only [`OperationsState`] is lost in a failover, and it holds nothing that a rebalance
//! needs in order to finish.

mod automatic;
mod background;
mod execution;
mod goals;
mod loads;
mod modes;
mod pending_factors;
mod progress;

use std::time::Duration;

pub use background::{MovePlanning, PlannedMoves};
pub use loads::{LoadReport, LoadSummary};
pub use pending_factors::{PENDING_FACTOR, pending_factors};

use super::Planner;
use super::features::require_level;
use crate::image::Image;
use crate::refusal::Refusal;
use milena_wire::model::BrokerId;
use milena_wire::model::operations::{
    ClusterRebalance, ClusterRebalancePlan, Goal, LEVEL, Operation,
};

/// The interval at which the active controller submits `Request::AdvanceOperations` to itself.
pub const ADVANCE_INTERVAL: Duration = Duration::from_millis(500);

/// The active controller's volatile state.
#[derive(Debug, Default)]
pub(super) struct OperationsState {
    loads: loads::Loads,
    copies: progress::Copies,
    triggers: automatic::Triggers,
    /// The time until the remaining replicas of a draining broker are planned again.
    replan_in: Duration,
    /// The goal of an automatic rebalance whose moves must be planned before the next step.
    wanted_goal: Option<Goal>,
    /// The moves that were planned for the current request.
    planned_moves: Option<PlannedMoves>,
}

/// Checks that every node can read the records and messages of operations.
///
/// # Errors
/// [`Refusal::UnsupportedVersion`], with the command that raises the level.
pub fn require_operations(image: &Image) -> Result<(), Refusal> {
    require_level(image, LEVEL)
}

impl Planner<'_, '_> {
    /// Applies an operation. `voters` are the current voters of the metadata quorum.
    pub(super) fn operate(
        &mut self,
        operation: Operation,
        voters: &[BrokerId],
    ) -> Result<ClusterRebalancePlan, Refusal> {
        require_operations(self.image())?;
        match operation {
            Operation::Plan(goal) => return Ok(self.propose(&goal, voters)?.plan),
            Operation::Start { goal, throttle } => {
                validate_throttle(throttle)?;
                let proposal = self.propose(&goal, voters)?;
                return Ok(self.start_rebalance(goal, proposal, throttle, false));
            }
            Operation::Describe => {}
            Operation::Cancel => {
                let rebalance = self.running_rebalance()?;
                self.cancel_rebalance(rebalance);
            }
            Operation::Throttle(throttle) => {
                validate_throttle(throttle)?;
                let rebalance = self.running_rebalance()?;
                self.write_rebalance(ClusterRebalance {
                    throttle,
                    ..rebalance
                });
            }
            Operation::Maintenance { broker, is_on } => self.set_maintenance(broker, is_on)?,
            Operation::Recommission(broker) => self.recommission(broker)?,
        }
        Ok(ClusterRebalancePlan::default())
    }

    /// Advances the running rebalance, or starts an automatic one. `without_vote` are drained
    /// brokers whose votes have been removed. Returns the drained brokers that may still vote.
    pub(super) fn advance_operations(&mut self, without_vote: &[BrokerId]) -> Vec<BrokerId> {
        self.track_copies();
        match self.running_rebalance() {
            Ok(rebalance) => {
                self.controller.operations.triggers.reset();
                self.advance_rebalance(rebalance, without_vote)
            }
            Err(_) => {
                self.balance_automatically();
                Vec::new()
            }
        }
    }

    fn running_rebalance(&self) -> Result<ClusterRebalance, Refusal> {
        let running = self.image().operations.running().cloned();
        running.ok_or_else(|| Refusal::InvalidRequest("No rebalance is running.".to_owned()))
    }
}

fn validate_throttle(throttle: Option<u64>) -> Result<(), Refusal> {
    if throttle == Some(0) {
        let message = "The throttle must be at least 1 byte per second.";
        return Err(Refusal::InvalidRequest(message.to_owned()));
    }
    Ok(())
}
