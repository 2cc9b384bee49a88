//! The way of a change through the controller: planned, proposed, committed, answered.
//!
//! A request is planned at once, on top of everything planned before. Its records join the next
//! proposal; one proposal is under way at a time, so that whatever is asked meanwhile shares the next
//! flush. `actors::quorum::controller` carries out the [`Step`]s and tells of their outcome. Invariant:
//! nobody is answered from what is only planned.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{Controller, Plan, Random, Reply, Request, UncleanElection};
use crate::image::Image;
use crate::records::MetadataRecord;
use milena_wire::model::BrokerId;

/// How many records make a proposal full. A single plan may be larger: it is never split.
const PROPOSAL_RECORDS_MAX: usize = 20_000;
/// How many askers may wait; who comes then is told that the controller is busy.
const ASKERS_MAX: usize = 10_000;

/// Why the controller gave no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ControllerUnavailable {
    /// Another node is the controller, or none. Nothing was changed.
    #[error("this node is not the controller")]
    NotController {
        /// Who is, if known.
        leader: Option<BrokerId>,
    },
    /// Too many wait already. Nothing was changed.
    #[error("the controller has too many requests to answer")]
    Busy,
    /// The disk of the metadata log is full. Nothing was changed.
    #[error("the disk of the metadata log is full; delete topics or make space, and try again")]
    Full,
    /// What was asked may take effect, or not.
    #[error("the fate of the change is not known")]
    Undecided,
}

/// A proposal that was not seen to be committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead the quorum; nothing was written.
    #[error("this node does not lead the quorum")]
    NotLeader {
        /// Who does, if known.
        leader: Option<BrokerId>,
    },
    /// Leadership was lost, or the disk failed, while the entry was on its way: it may yet be
    /// committed, or not.
    #[error("the fate of the proposal is not known")]
    Undecided,
}

/// Which leadership a proposal belongs to: outcomes of earlier ones come too late.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership(u64);

/// Somebody who waits, and the answer that is held back.
type Held<A> = (A, Reply);

/// What the shell is to do. `A` is whoever asked.
#[derive(Debug)]
pub enum Step<A> {
    /// Propose these records as one entry, and tell [`Pipeline::handle_proposed`] of the outcome.
    Propose(Leadership, Vec<MetadataRecord>),
    /// After a while, ask [`Pipeline::settle`] for what is to be done then.
    SettleLater(Leadership),
    /// Answer once this node's readers see the metadata of this version, or at once without one.
    Answer(Option<u64>, Vec<(A, Reply)>),
    /// Refuse.
    Refuse(Vec<A>, ControllerUnavailable),
    /// Log and count a committed unclean election. Only the active controller does.
    Report(UncleanElection),
}

/// Whether plans may be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeadershipState {
    /// Another node leads.
    Follows { leader: Option<BrokerId> },
    /// This node leads, and nothing it does not know of is on its way into the log.
    Leads,
    /// This node leads, but a proposal was lost from sight: plans wait for an entry proposed after
    /// it, which cannot be committed before the fate of the lost one is sealed.
    Settles {
        /// The index of that entry, once it is committed.
        until: Option<u64>,
    },
}

/// Records that are proposed together, and who waits for them.
#[derive(Debug)]
struct Batch<A> {
    records: Vec<MetadataRecord>,
    held: Vec<Held<A>>,
}

/// See the module.
#[derive(Debug)]
pub struct Pipeline<A> {
    controller: Controller,
    state: LeadershipState,
    /// Rises when proposals under way stop counting.
    leadership: u64,
    /// Who waits for the proposal under way.
    proposed: Option<Vec<Held<A>>>,
    /// What is proposed next.
    pending: VecDeque<Batch<A>>,
    /// Committed, but not yet replayed here: the quorum tells the two on different ways.
    committed: VecDeque<(u64, Vec<Held<A>>)>,
    /// The index up to which the controller has replayed.
    replayed: u64,
}

impl<A> Pipeline<A> {
    /// A pipeline of a node that does not lead yet.
    pub fn new(controller: Controller) -> Pipeline<A> {
        Pipeline {
            controller,
            state: LeadershipState::Follows { leader: None },
            leadership: 0,
            proposed: None,
            pending: VecDeque::new(),
            committed: VecDeque::new(),
            replayed: 0,
        }
    }

    /// Whether this node is the controller, be it that it still settles what was lost from sight.
    pub fn leads(&self) -> bool {
        !matches!(self.state, LeadershipState::Follows { .. })
    }

    /// What the metadata will be once every plan is committed.
    pub fn planned(&self) -> &Image {
        self.controller.planned()
    }

    /// Plans what was asked, if this node may.
    pub fn handle(&mut self, request: Request, asker: A, random: Random<'_>) -> Vec<Step<A>> {
        if let Some(why) = self.unavailable() {
            return vec![Step::Refuse(vec![asker], why)];
        }
        // A controller that was cut off does not know that it is none, and would say "no such ACL" or "it is so
        // already" of metadata that has changed since. An entry without records finds that out.
        let needs_majority = request.is_of_client() && self.controller.can_be_replaced();
        let plan = self.controller.handle(request, random);
        let mut steps = Vec::new();
        self.hold(asker, plan, needs_majority, &mut steps);
        self.propose(&mut steps);
        steps
    }

    /// A proposal has ended: with the index of its entry, which is committed, or an error.
    pub fn handle_proposed(
        &mut self,
        leadership: Leadership,
        outcome: Result<u64, ProposeError>,
    ) -> Vec<Step<A>> {
        let mut steps = Vec::new();
        if leadership.0 != self.leadership {
            return steps;
        }
        if self.state == (LeadershipState::Settles { until: None }) {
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
                self.step_down(LeadershipState::Follows { leader }, &mut steps);
            }
            Err(ProposeError::Undecided) => {
                refuse(held, ControllerUnavailable::Undecided, &mut steps);
                self.step_down(LeadershipState::Settles { until: None }, &mut steps);
                steps.extend(self.settle(Leadership(self.leadership)));
            }
        }
        steps
    }

    /// Finds out what became of a lost proposal: an empty entry comes after it in the log.
    pub fn settle(&mut self, leadership: Leadership) -> Option<Step<A>> {
        let settles = self.state == (LeadershipState::Settles { until: None });
        (settles && leadership.0 == self.leadership).then(|| Step::Propose(leadership, Vec::new()))
    }

    fn handle_settling(&mut self, outcome: Result<u64, ProposeError>, steps: &mut Vec<Step<A>>) {
        match outcome {
            Ok(index) => {
                self.state = LeadershipState::Settles { until: Some(index) };
                self.lead_if_settled();
            }
            Err(ProposeError::NotLeader { leader }) => {
                self.step_down(LeadershipState::Follows { leader }, steps);
            }
            Err(ProposeError::Undecided) => {
                steps.push(Step::SettleLater(Leadership(self.leadership)));
            }
        }
    }

    /// An entry of the metadata log is committed. Entries come in the order of the log; one that is
    /// known already changes nothing.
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

    /// The state up to an index was read from a snapshot.
    pub fn handle_loaded(&mut self, index: u64, image: Image) -> Vec<Step<A>> {
        self.controller.handle_loaded(image);
        self.replayed_to(index)
    }

    /// This node began or ceased to lead the quorum. Also when it leads again: what it proposed
    /// under an earlier term is not its own any more.
    pub fn handle_leadership(&mut self, leads: bool, leader: Option<BrokerId>) -> Vec<Step<A>> {
        let state = match leads {
            true => LeadershipState::Leads,
            false => LeadershipState::Follows { leader },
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
            LeadershipState::Follows { leader } => {
                Some(ControllerUnavailable::NotController { leader })
            }
            LeadershipState::Settles { .. } => Some(ControllerUnavailable::Busy),
            LeadershipState::Leads if pending.sum::<usize>() + proposed >= ASKERS_MAX => {
                Some(ControllerUnavailable::Busy)
            }
            LeadershipState::Leads => None,
        }
    }

    /// Lets the answer to a plan wait for its records, and for all planned before.
    fn hold(&mut self, asker: A, plan: Plan, needs_majority: bool, steps: &mut Vec<Step<A>>) {
        let held = (asker, plan.reply);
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

    /// Proposes what is pending, unless a proposal is under way.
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

    /// Answers what is committed and replayed.
    fn release(&mut self, steps: &mut Vec<Step<A>>) {
        let replayed = |(index, _): &(u64, _)| *index <= self.replayed;
        let count = self.committed.iter().take_while(|entry| replayed(entry));
        let count = count.count();
        let released = self.committed.drain(..count);
        steps.extend(released.map(|(index, held)| Step::Answer(Some(index), held)));
    }

    fn lead_if_settled(&mut self) {
        if let LeadershipState::Settles { until: Some(index) } = self.state
            && index <= self.replayed
        {
            self.state = LeadershipState::Leads;
        }
    }

    /// Forgets every plan that is not committed, and tells those who wait.
    fn step_down(&mut self, state: LeadershipState, steps: &mut Vec<Step<A>>) {
        self.leadership += 1;
        self.state = state;
        self.controller.handle_lost_leadership();
        let leader = match state {
            LeadershipState::Follows { leader } => leader,
            LeadershipState::Leads | LeadershipState::Settles { .. } => None,
        };
        let proposed = self.proposed.take().unwrap_or_default();
        refuse(proposed, ControllerUnavailable::Undecided, steps);
        let pending = self.pending.drain(..).flat_map(|batch| batch.held);
        let pending = pending.collect();
        refuse(
            pending,
            ControllerUnavailable::NotController { leader },
            steps,
        );
    }
}

fn refuse<A>(held: Vec<Held<A>>, why: ControllerUnavailable, steps: &mut Vec<Step<A>>) {
    if !held.is_empty() {
        let askers = held.into_iter().map(|(asker, _)| asker);
        steps.push(Step::Refuse(askers.collect(), why));
    }
}

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
