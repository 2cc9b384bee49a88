//! Drives the pipeline step by step against a fake log that produces every outcome a quorum can.

use std::collections::BTreeMap;

use super::*;
use crate::controller::tests::{Cluster, topic};
use milena_random::SplitMix64;

fn create(name: &str) -> Request {
    Request::CreateTopics {
        topics: vec![topic(name, 1, 1)],
        validate_only: false,
    }
}

/// A pipeline, its outstanding proposals, and the replies that it has sent.
struct Node {
    pipeline: Pipeline<usize>,
    proposals: Vec<(Leadership, Vec<MetadataRecord>)>,
    replies: Vec<String>,
    ids: u8,
}

impl Node {
    /// Starts a leader with one registered broker.
    fn start() -> Node {
        let mut node = Node {
            pipeline: Pipeline::new(Cluster::of(1).controller),
            proposals: Vec::new(),
            replies: Vec::new(),
            ids: 0,
        };
        node.lead(true);
        node
    }

    fn lead(&mut self, leads: bool) {
        let steps = self.pipeline.handle_leadership(leads, None);
        self.note(steps);
    }

    fn submit(&mut self, caller: usize, request: Request) {
        let ids = &mut self.ids;
        let mut random = || {
            *ids = ids.wrapping_add(1);
            [*ids; 16]
        };
        let steps = self.pipeline.handle(request, caller, &mut random);
        self.note(steps);
    }

    /// Commits the oldest proposal at `index` and reports the outcome to the pipeline.
    fn commit(&mut self, index: u64) {
        let (leadership, records) = self.proposals.remove(0);
        self.replay(index, &records);
        self.end(leadership, Ok(index));
    }

    fn replay(&mut self, index: u64, records: &[MetadataRecord]) {
        let steps = self.pipeline.handle_committed(index, records);
        self.note(steps);
    }

    fn end(&mut self, leadership: Leadership, outcome: Result<u64, ProposeError>) {
        let steps = self.pipeline.handle_proposed(leadership, outcome);
        self.note(steps);
    }

    fn note(&mut self, steps: Vec<Step<usize>>) {
        for step in steps {
            match step {
                Step::Propose(leadership, records) => self.proposals.push((leadership, records)),
                Step::SettleLater(leadership) => {
                    let step = self.pipeline.settle(leadership);
                    self.note(step.into_iter().collect());
                }
                Step::Answer(version, replies) => {
                    let callers: Vec<usize> = replies.iter().map(|(caller, _)| *caller).collect();
                    self.replies
                        .push(format!("{callers:?} answered at {version:?}"));
                }
                Step::Report(election) => self.replies.push(election.to_string()),
                Step::Refuse(callers, why) => self.replies.push(format!("{callers:?} {why:?}")),
            }
        }
    }

    fn replies(&mut self) -> Vec<String> {
        std::mem::take(&mut self.replies)
    }
}

#[test]
fn requests_during_a_proposal_share_the_next_one() {
    let mut node = Node::start();
    for caller in 0..10 {
        node.submit(caller, create(&format!("t{caller}")));
    }
    assert_eq!(node.proposals.len(), 1);
    node.commit(2);
    assert_eq!(node.replies(), ["[0] answered at Some(2)"]);
    assert_eq!(node.proposals.len(), 1);
    node.commit(3);
    assert_eq!(
        node.replies(),
        ["[1, 2, 3, 4, 5, 6, 7, 8, 9] answered at Some(3)"]
    );
}

#[test]
fn a_reply_waits_until_its_entry_is_committed_and_replayed() {
    let mut node = Node::start();
    node.submit(1, create("t"));
    // This request writes nothing, but its reply depends on the first.
    node.submit(2, create("t"));
    let (leadership, records) = node.proposals.remove(0);
    node.end(leadership, Ok(2));
    assert_eq!(node.replies(), [""; 0]);
    node.replay(2, &records);
    assert_eq!(node.replies(), ["[1, 2] answered at Some(2)"]);
    node.submit(3, create("t"));
    assert_eq!(node.replies(), ["[3] answered at None"]);
}

#[test]
fn planning_pauses_until_an_unknown_outcome_is_resolved() {
    let mut node = Node::start();
    node.submit(1, create("a"));
    node.submit(2, create("b"));
    let (leadership, lost) = node.proposals.remove(0);
    node.end(leadership, Err(ProposeError::Undecided));
    assert_eq!(
        node.replies(),
        ["[1] Undecided", "[2] NotController { leader: None }"]
    );
    node.submit(3, create("c"));
    assert_eq!(node.replies(), ["[3] Busy"]);
    // The entry was committed after all, and the empty entry follows it.
    node.replay(2, &lost);
    let (leadership, empty) = node.proposals.remove(0);
    assert!(empty.is_empty());
    node.end(leadership, Ok(3));
    node.submit(4, create("c"));
    assert_eq!(node.replies(), ["[4] Busy"]);
    node.replay(3, &empty);
    node.submit(5, create("a"));
    assert_eq!(node.replies(), ["[5] answered at None"]);
}

#[test]
fn every_request_gets_exactly_one_reply_under_random_outcomes() {
    for seed in 0..200u64 {
        let mut random = SplitMix64::new(seed);
        let mut node = Node::start();
        let mut index = 1;
        let mut submitted = 0;
        for _ in 0..100 {
            match random.below(8) {
                0 => {
                    let leads = random.below(3) > 0;
                    node.lead(leads);
                }
                1..4 => {
                    submitted += 1;
                    node.submit(submitted, create(&format!("t{}", random.below(20))));
                }
                _ if node.proposals.is_empty() => {}
                choice => {
                    let (leadership, records) = node.proposals.remove(0);
                    let outcome = match (choice, random.below(2)) {
                        (4, _) => Err(ProposeError::NotLeader { leader: None }),
                        (5, 0) => Err(ProposeError::Undecided),
                        (lost, _) => {
                            index += 1;
                            node.replay(index, &records);
                            match lost {
                                5 => Err(ProposeError::Undecided),
                                _ => Ok(index),
                            }
                        }
                    };
                    node.end(leadership, outcome);
                }
            }
        }
        node.lead(false);
        let mut replies: BTreeMap<usize, usize> = BTreeMap::new();
        for line in node.replies() {
            let (callers, _) = line.split_once(']').expect("a list");
            for caller in callers[1..].split(", ") {
                *replies
                    .entry(caller.parse().expect("a number"))
                    .or_default() += 1;
            }
        }
        let once: BTreeMap<usize, usize> = (1..=submitted).map(|caller| (caller, 1)).collect();
        assert_eq!(replies, once, "seed {seed}");
    }
}
