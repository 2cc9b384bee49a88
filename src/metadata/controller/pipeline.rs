//! Moves controller requests through their stages: planned, proposed, committed, answered.
//!
//! A request is planned immediately, on top of all earlier plans, and its records join the next
//! proposal. Only one proposal is in flight at a time, so the requests that arrive meanwhile share
//! the next flush. `quorum::controller` executes the [`Step`]s and reports their outcome.
//! Invariant: no reply is based on uncommitted state.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{
    Controller, MovePlanning, Plan, PlannedMoves, Random, Reply, Request, UncleanElection,
};
use crate::image::Image;
use crate::records::MetadataRecord;
use milena_wire::model::BrokerId;

/// The number of records at which a proposal is full. A single plan is never split, and can be
/// larger.
const PROPOSAL_RECORDS_MAX: usize = 20_000;
/// The maximum number of waiting requests; further ones fail with `Busy`.
const WAITING_REQUESTS_MAX: usize = 10_000;

/// Why the controller gave no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ControllerUnavailable {
    /// This node is not the active controller. Nothing was changed.
    #[error("this node is not the controller")]
    NotController {
        /// The active controller, if known.
        leader: Option<BrokerId>,
    },
    /// Too many requests are waiting. Nothing was changed.
    #[error("the controller has too many pending requests")]
    Busy,
    /// The disk of the metadata log is full. Nothing was changed.
    #[error("the disk of the metadata log is full; delete topics or free disk space, then retry")]
    Full,
    /// The request may or may not take effect.
    #[error("the outcome of the change is unknown")]
    Undecided,
}

/// Why a proposal is not known to be committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead the quorum; nothing was written.
    #[error("this node does not lead the quorum")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<BrokerId>,
    },
    /// Leadership was lost or the disk failed while the entry was in flight. It may still be
    /// committed.
    #[error("the outcome of the proposal is unknown")]
    Undecided,
}

/// The period of leadership in which a proposal was made. Outcomes from earlier periods are
/// ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership(u64);

/// A waiting caller and the reply that is held for it.
type Held<A> = (A, Reply);

/// An action for the controller actor. `A` identifies the caller of a request.
#[derive(Debug)]
pub enum Step<A> {
    /// Propose these records as one entry, and pass the outcome to [`Pipeline::handle_proposed`].
    Propose(Leadership, Vec<MetadataRecord>),
    /// Call [`Pipeline::settle`] after a delay.
    SettleLater(Leadership),
    /// Send the replies once this node has published this metadata version, or immediately for
    /// `None`.
    Answer(Option<u64>, Vec<(A, Reply)>),
    /// Fail these requests.
    Refuse(Vec<A>, ControllerUnavailable),
    /// Log and count a committed unclean election. Only the active controller does.
    Report(UncleanElection),
}

/// Whether this node may plan requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeadershipState {
    /// Another node leads.
    Follower { leader: Option<BrokerId> },
    /// This node leads, and knows the outcome or state of every proposal in flight.
    Leader,
    /// This node leads, but the outcome of a proposal is unknown. Planning waits for a later, empty
    /// entry: once that is committed, the earlier one is either committed or discarded.
    Resolving {
        /// The index of that entry, once it is committed.
        until: Option<u64>,
    },
}

/// Records that are proposed together, and the callers that wait for them.
#[derive(Debug)]
struct Batch<A> {
    records: Vec<MetadataRecord>,
    held: Vec<Held<A>>,
}

/// Batches the controller's plans into proposals, and holds each reply until its records are
/// committed.
#[derive(Debug)]
pub struct Pipeline<A> {
    controller: Controller,
    state: LeadershipState,
    /// Incremented whenever the proposals in flight become obsolete.
    leadership: u64,
    /// The callers that wait for the proposal in flight.
    proposed: Option<Vec<Held<A>>>,
    /// The batches to propose next.
    pending: VecDeque<Batch<A>>,
    /// Entries that are committed but not replayed here yet; the quorum reports the two events
    /// separately.
    committed: VecDeque<(u64, Vec<Held<A>>)>,
    /// The index up to which the controller has replayed.
    replayed: u64,
}

impl<A> Pipeline<A> {
    /// Creates the pipeline of a node that is not the leader yet.
    pub fn new(controller: Controller) -> Pipeline<A> {
        Pipeline {
            controller,
            state: LeadershipState::Follower { leader: None },
            leadership: 0,
            proposed: None,
            pending: VecDeque::new(),
            committed: VecDeque::new(),
            replayed: 0,
        }
    }

    /// Whether this node is the active controller, even if it is still resolving an unknown
    /// outcome.
    pub fn leads(&self) -> bool {
        !matches!(self.state, LeadershipState::Follower { .. })
    }

    /// Returns the image after all uncommitted plans.
    pub fn planned(&self) -> &Image {
        self.controller.planned()
    }

    /// Returns the controller, if this node is the active one.
    pub fn active(&self) -> Option<&Controller> {
        self.leads().then_some(&self.controller)
    }

    /// See [`Controller::set_time`].
    pub fn set_time(&mut self, now: milena_wire::model::Timestamp) {
        self.controller.set_time(now);
    }

    /// Plans a request, or fails it if this node cannot plan now.
    pub fn handle(&mut self, request: Request, caller: A, random: Random<'_>) -> Vec<Step<A>> {
        if let Some(reason) = self.unavailable() {
            return vec![Step::Refuse(vec![caller], reason)];
        }
        // A partitioned controller does not know that it was replaced, and could reply "no such
        // ACL" or "no change" from stale metadata. Committing an empty entry confirms its
        // leadership.
        let needs_majority = request.is_from_client() && self.controller.can_be_replaced();
        let plan = self.controller.handle(request, random);
        let mut steps = Vec::new();
        self.hold(caller, plan, needs_majority, &mut steps);
        self.propose(&mut steps);
        steps
    }

    /// Returns the work that a request needs first, if that is too much for the controller's thread.
    pub fn take_move_planning(&mut self, request: &Request) -> Option<MovePlanning> {
        let can_plan = self.unavailable().is_none();
        can_plan.then(|| self.controller.take_move_planning(request))?
    }

    /// Like [`handle`](Pipeline::handle), with the result of that work.
    pub fn handle_with_moves(
        &mut self,
        request: Request,
        moves: PlannedMoves,
        caller: A,
        random: Random<'_>,
    ) -> Vec<Step<A>> {
        self.controller.set_planned_moves(Some(moves));
        let steps = self.handle(request, caller, random);
        self.controller.set_planned_moves(None);
        steps
    }

    /// Handles the outcome of a proposal: the index of its committed entry, or an error.
    pub fn handle_proposed(
        &mut self,
        leadership: Leadership,
        outcome: Result<u64, ProposeError>,
    ) -> Vec<Step<A>> {
        let mut steps = Vec::new();
        if leadership.0 != self.leadership {
            return steps;
        }
        if self.state == (LeadershipState::Resolving { until: None }) {
            self.handle_settling(outcome, &mut steps);
            return steps;
        }
        let held = self.proposed.take().unwrap_or_default();
        match outcome {
            Ok(index) => {
                self.committed.push_back((index, held));
                self.release(&mut steps);
                self.propose(&mut steps);
            }
            Err(ProposeError::NotLeader { leader }) => {
                refuse(
                    held,
                    ControllerUnavailable::NotController { leader },
                    &mut steps,
                );
                self.step_down(LeadershipState::Follower { leader }, &mut steps);
            }
            Err(ProposeError::Undecided) => {
                refuse(held, ControllerUnavailable::Undecided, &mut steps);
                self.step_down(LeadershipState::Resolving { until: None }, &mut steps);
                steps.extend(self.settle(Leadership(self.leadership)));
            }
        }
        steps
    }

    /// Proposes an empty entry to resolve a proposal whose outcome is unknown.
    pub fn settle(&mut self, leadership: Leadership) -> Option<Step<A>> {
        let settles = self.state == (LeadershipState::Resolving { until: None });
        (settles && leadership.0 == self.leadership).then(|| Step::Propose(leadership, Vec::new()))
    }

    fn handle_settling(&mut self, outcome: Result<u64, ProposeError>, steps: &mut Vec<Step<A>>) {
        match outcome {
            Ok(index) => {
                self.state = LeadershipState::Resolving { until: Some(index) };
                self.lead_if_settled();
            }
            Err(ProposeError::NotLeader { leader }) => {
                self.step_down(LeadershipState::Follower { leader }, steps);
            }
            Err(ProposeError::Undecided) => {
                steps.push(Step::SettleLater(Leadership(self.leadership)));
            }
        }
    }

    /// Replays a committed entry. Entries arrive in log order; duplicates are ignored.
    pub fn handle_committed(&mut self, index: u64, records: &[MetadataRecord]) -> Vec<Step<A>> {
        if index <= self.replayed {
            return Vec::new();
        }
        let mut steps = Vec::new();
        for record in records {
            if self.leads() {
                let election = UncleanElection::of(self.controller.committed(), record);
                steps.extend(election.map(Step::Report));
            }
            self.controller.replay(record);
        }
        steps.extend(self.replayed_to(index));
        steps
    }

    /// Replaces the state with a snapshot that covers the log up to `index`.
    pub fn handle_loaded(&mut self, index: u64, image: Image) -> Vec<Step<A>> {
        self.controller.handle_loaded(image);
        self.replayed_to(index)
    }

    /// Handles gaining or losing the leadership of the quorum. Proposals of an earlier term are
    /// abandoned, even if this node leads again.
    pub fn handle_leadership(&mut self, leads: bool, leader: Option<BrokerId>) -> Vec<Step<A>> {
        let state = if leads {
            LeadershipState::Leader
        } else {
            LeadershipState::Follower { leader }
        };
        let mut steps = Vec::new();
        if self.state != state {
            self.step_down(state, &mut steps);
        }
        steps
    }

    fn unavailable(&self) -> Option<ControllerUnavailable> {
        let pending = self.pending.iter().map(|batch| batch.held.len());
        let proposed = self.proposed.as_ref().map_or(0, Vec::len);
        match self.state {
            LeadershipState::Follower { leader } => {
                Some(ControllerUnavailable::NotController { leader })
            }
            LeadershipState::Resolving { .. } => Some(ControllerUnavailable::Busy),
            LeadershipState::Leader
                if pending.sum::<usize>() + proposed >= WAITING_REQUESTS_MAX =>
            {
                Some(ControllerUnavailable::Busy)
            }
            LeadershipState::Leader => None,
        }
    }

    /// Holds a plan's reply until its records, and those of all earlier plans, are committed.
    fn hold(&mut self, caller: A, plan: Plan, needs_majority: bool, steps: &mut Vec<Step<A>>) {
        let held = (caller, plan.reply);
        if plan.records.is_empty() && !needs_majority {
            let pending = self.pending.back_mut().map(|batch| &mut batch.held);
            let last = pending.or(self.proposed.as_mut());
            match last.or(self.committed.back_mut().map(|(_, held)| held)) {
                Some(waiting) => waiting.push(held),
                None => steps.push(Step::Answer(None, vec![held])),
            }
            return;
        }
        let fits = |batch: &&mut Batch<A>| {
            batch.records.len().saturating_add(plan.records.len()) <= PROPOSAL_RECORDS_MAX
        };
        match self.pending.back_mut().filter(fits) {
            Some(batch) => {
                batch.records.extend(plan.records);
                batch.held.push(held);
            }
            None => self.pending.push_back(Batch {
                records: plan.records,
                held: vec![held],
            }),
        }
    }

    /// Proposes the next batch, unless a proposal is in flight.
    fn propose(&mut self, steps: &mut Vec<Step<A>>) {
        if self.proposed.is_none()
            && let Some(batch) = self.pending.pop_front()
        {
            self.proposed = Some(batch.held);
            steps.push(Step::Propose(Leadership(self.leadership), batch.records));
        }
    }

    fn replayed_to(&mut self, index: u64) -> Vec<Step<A>> {
        self.replayed = index;
        self.controller.handle_replayed(index);
        self.lead_if_settled();
        let mut steps = Vec::new();
        self.release(&mut steps);
        steps
    }

    /// Releases the replies of the entries that are both committed and replayed.
    fn release(&mut self, steps: &mut Vec<Step<A>>) {
        let count = self
            .committed
            .iter()
            .take_while(|(index, _)| *index <= self.replayed)
            .count();
        let released = self.committed.drain(..count);
        steps.extend(released.map(|(index, held)| Step::Answer(Some(index), held)));
    }

    fn lead_if_settled(&mut self) {
        if let LeadershipState::Resolving { until: Some(index) } = self.state
            && index <= self.replayed
        {
            self.state = LeadershipState::Leader;
        }
    }

    /// Discards all uncommitted plans and fails their requests.
    fn step_down(&mut self, state: LeadershipState, steps: &mut Vec<Step<A>>) {
        self.leadership += 1;
        self.state = state;
        self.controller.handle_lost_leadership();
        let leader = match state {
            LeadershipState::Follower { leader } => leader,
            LeadershipState::Leader | LeadershipState::Resolving { .. } => None,
        };
        let proposed = self.proposed.take().unwrap_or_default();
        refuse(proposed, ControllerUnavailable::Undecided, steps);
        let pending = self
            .pending
            .drain(..)
            .flat_map(|batch| batch.held)
            .collect();
        refuse(
            pending,
            ControllerUnavailable::NotController { leader },
            steps,
        );
    }
}

fn refuse<A>(held: Vec<Held<A>>, reason: ControllerUnavailable, steps: &mut Vec<Step<A>>) {
    if !held.is_empty() {
        let callers = held.into_iter().map(|(caller, _)| caller);
        steps.push(Step::Refuse(callers.collect(), reason));
    }
}

#[cfg(test)]
mod tests;
