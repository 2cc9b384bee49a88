//! The pipeline in steps, with a log that does what a quorum may do.

use std::collections::BTreeMap;

use super::*;
use crate::controller::tests::{Cluster, topic};

fn create(name: &str) -> Request {
    Request::CreateTopics {
        topics: vec![topic(name, 1, 1)],
        validate_only: false,
    }
}

/// A pipeline, what it wants proposed, and what it told each asker.
struct Node {
    pipeline: Pipeline<usize>,
    proposals: Vec<(Leadership, Vec<MetadataRecord>)>,
    told: Vec<String>,
    ids: u8,
}

impl Node {
    /// One that leads and has a broker.
    fn start() -> Node {
        let mut node = Node {
            pipeline: Pipeline::new(Cluster::of(1).controller),
            proposals: Vec::new(),
            told: Vec::new(),
            ids: 0,
        };
        node.lead(true);
        node
    }

    fn lead(&mut self, leads: bool) {
        let steps = self.pipeline.handle_leadership(leads, None);
        self.note(steps);
    }

    fn ask(&mut self, asker: usize, request: Request) {
        let ids = &mut self.ids;
        let mut random = || {
            *ids = ids.wrapping_add(1);
            [*ids; 16]
        };
        let steps = self.pipeline.handle(request, asker, &mut random);
        self.note(steps);
    }

    /// The proposal in front becomes this entry, and its proposer hears of it.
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
                    let askers: Vec<usize> = replies.iter().map(|(asker, _)| *asker).collect();
                    self.told
                        .push(format!("{askers:?} answered at {version:?}"));
                }
                Step::Report(election) => self.told.push(election.to_string()),
                Step::Refuse(askers, why) => self.told.push(format!("{askers:?} {why:?}")),
            }
        }
    }

    fn told(&mut self) -> Vec<String> {
        std::mem::take(&mut self.told)
    }
}

#[test]
fn what_is_asked_while_a_proposal_is_under_way_shares_the_next() {
    let mut node = Node::start();
    for asker in 0..10 {
        node.ask(asker, create(&format!("t{asker}")));
    }
    assert_eq!(node.proposals.len(), 1);
    node.commit(2);
    assert_eq!(node.told(), ["[0] answered at Some(2)"]);
    assert_eq!(node.proposals.len(), 1);
    node.commit(3);
    assert_eq!(
        node.told(),
        ["[1, 2, 3, 4, 5, 6, 7, 8, 9] answered at Some(3)"]
    );
}

#[test]
fn an_answer_waits_until_its_entry_is_replayed_whichever_is_told_first() {
    let mut node = Node::start();
    node.ask(1, create("t"));
    // It writes nothing, but its answer tells of the first.
    node.ask(2, create("t"));
    let (leadership, records) = node.proposals.remove(0);
    node.end(leadership, Ok(2));
    assert_eq!(node.told(), [""; 0]);
    node.replay(2, &records);
    assert_eq!(node.told(), ["[1, 2] answered at Some(2)"]);
    node.ask(3, create("t"));
    assert_eq!(node.told(), ["[3] answered at None"]);
}

#[test]
fn after_a_lost_proposal_nothing_is_planned_until_its_fate_is_known() {
    let mut node = Node::start();
    node.ask(1, create("a"));
    node.ask(2, create("b"));
    let (leadership, lost) = node.proposals.remove(0);
    node.end(leadership, Err(ProposeError::Undecided));
    assert_eq!(
        node.told(),
        ["[1] Undecided", "[2] NotController { leader: None }"]
    );
    node.ask(3, create("c"));
    assert_eq!(node.told(), ["[3] Busy"]);
    // It got into the log after all, and the empty entry comes behind it.
    node.replay(2, &lost);
    let (leadership, empty) = node.proposals.remove(0);
    assert!(empty.is_empty());
    node.end(leadership, Ok(3));
    node.ask(4, create("c"));
    assert_eq!(node.told(), ["[4] Busy"]);
    node.replay(3, &empty);
    node.ask(5, create("a"));
    assert_eq!(node.told(), ["[5] answered at None"]);
}

/// Whatever happens in whatever order, everybody is told once, and what was answered as done is in
/// the log.
#[test]
fn everybody_is_told_once_whatever_becomes_of_proposals_and_leadership() {
    for seed in 0..200u64 {
        let mut state = seed;
        let mut dice = move |sides: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % sides
        };
        let (mut node, mut index, mut asked) = (Node::start(), 1, 0);
        for _ in 0..100 {
            match dice(8) {
                0 => {
                    let leads = dice(3) > 0;
                    node.lead(leads);
                }
                1..4 => {
                    asked += 1;
                    node.ask(asked, create(&format!("t{}", dice(20))));
                }
                _ if node.proposals.is_empty() => {}
                fate => {
                    let (leadership, records) = node.proposals.remove(0);
                    let outcome = match (fate, dice(2)) {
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
        let mut told: BTreeMap<usize, usize> = BTreeMap::new();
        for line in node.told() {
            let (askers, _) = line.split_once(']').expect("a list");
            for asker in askers[1..].split(", ") {
                *told.entry(asker.parse().expect("a number")).or_default() += 1;
            }
        }
        let once: BTreeMap<usize, usize> = (1..=asked).map(|asker| (asker, 1)).collect();
        assert_eq!(told, once, "seed {seed}");
    }
}
