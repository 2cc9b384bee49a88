//! Lets the controller actor plan the moves of a large cluster on another thread.
//!
//! The moves are planned from a copy of the image, and the goal is validated when they are used.
//! Invariant: an image that has changed meanwhile is harmless, because a move starts only if its
//! partition is still as it was planned.

use super::goals::{MovePlanner, Proposal};
use super::loads::Loads;
use crate::controller::{Controller, Planner, Request};
use crate::image::Image;
use crate::refusal::Refusal;
use milena_wire::model::operations::{Goal, Operation};

/// The most partitions that the controller's thread plans itself, which takes about 10 ms.
const INLINE_PARTITIONS_MAX: usize = 2_000;

/// The input for planning the moves of a goal.
#[derive(Debug)]
pub struct MovePlanning {
    image: Image,
    loads: Loads,
    goal: Goal,
}

/// The result of [`MovePlanning::run`].
#[derive(Debug)]
pub struct PlannedMoves {
    goal: Goal,
    result: Result<Proposal, Refusal>,
}

impl MovePlanning {
    /// Plans the moves, which can take seconds.
    pub fn run(self) -> PlannedMoves {
        let MovePlanning { image, loads, goal } = self;
        let planner = MovePlanner {
            image: &image,
            loads: &loads,
        };
        let result = planner.plan(&goal);
        PlannedMoves { goal, result }
    }
}

fn is_large(image: &Image) -> bool {
    let partitions = image.topics.values().map(|topic| topic.partitions.len());
    partitions.sum::<usize>() > INLINE_PARTITIONS_MAX
}

impl Controller {
    pub(in crate::controller) fn take_move_planning(
        &mut self,
        request: &Request,
    ) -> Option<MovePlanning> {
        let goal = match request {
            Request::Operate {
                operation: Operation::Plan(goal) | Operation::Start { goal, .. },
                ..
            } => goal.clone(),
            Request::AdvanceOperations { .. } => self.operations.wanted_goal.take()?,
            _ => return None,
        };
        let image = self.planned();
        (image.operations.running().is_none() && is_large(image)).then(|| MovePlanning {
            image: image.clone(),
            loads: self.operations.loads.clone(),
            goal,
        })
    }

    pub(in crate::controller) fn set_planned_moves(&mut self, moves: Option<PlannedMoves>) {
        self.operations.planned_moves = moves;
    }
}

impl Planner<'_, '_> {
    /// Whether the moves for a goal must be planned first. The next step then has them.
    pub(super) fn waits_for_moves(&mut self, goal: &Goal) -> bool {
        let planned = self.controller.operations.planned_moves.as_ref();
        let waits = planned.is_none_or(|it| it.goal != *goal) && is_large(self.image());
        self.controller.operations.wanted_goal = waits.then(|| goal.clone());
        waits
    }

    /// Returns the moves for a valid goal, and plans them if they are not ready.
    pub(super) fn plan_moves(&mut self, goal: &Goal) -> Result<Proposal, Refusal> {
        let planned = &mut self.controller.operations.planned_moves;
        if let Some(planned) = planned.take_if(|it| it.goal == *goal) {
            return planned.result;
        }
        let planner = MovePlanner {
            image: self.image(),
            loads: self.loads(),
        };
        planner.plan(goal)
    }
}
