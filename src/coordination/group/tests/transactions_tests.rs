//! Offsets that are committed in transactions, with members of both protocols and without any.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::driven::{Driven, commit_by};
use crate::config::GroupConfig;
use crate::messages::{
    CommitOffsets, FetchOffsets, GroupError, Reply, Request, TransactionalProducer,
};
use milena_wire::model::{ProducerEpoch, ProducerId};

fn commit_in(producer: i64, offsets: &[(&str, i32, i64)]) -> CommitOffsets {
    CommitOffsets {
        version: 5,
        transaction: Some(TransactionalProducer {
            id: ProducerId(producer),
            epoch: ProducerEpoch(0),
        }),
        ..commit_by("", -1, offsets)
    }
}

/// What is told of each partition of `t`: its offset, or that it is not stable.
fn stable(group: &mut Driven) -> Vec<Result<i64, ()>> {
    let request = FetchOffsets {
        member: None,
        require_stable: true,
        wanted: Some(vec![crate::messages::WantedOffsets {
            topic: Arc::from("t"),
            topic_id: Default::default(),
            partitions: vec![0, 1],
        }]),
    };
    match group.answer(Request::FetchOffsets(request)) {
        Reply::FetchOffsets(Ok(offsets)) => offsets
            .iter()
            .map(|it| {
                if it.unstable {
                    Err(())
                } else {
                    Ok(it.offset.0)
                }
            })
            .collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn offsets_of_a_transaction_count_when_it_is_committed() {
    let mut group = Driven::new(GroupConfig::default());
    group.commit(&[("t", 0, 1)]);
    let done = Reply::CommitOffsets(Ok(vec![Ok(()), Ok(())]));
    let commit = commit_in(7, &[("t", 0, 5), ("t", 1, 6)]);
    assert_eq!(group.answer(Request::CommitOffsets(commit.clone())), done);
    assert_eq!(stable(&mut group), [Err(()), Err(())]);
    assert_eq!(group.fetch_all(), [("t".to_owned(), 0, 1)], "as it was");
    group.end_transaction(ProducerId(8), true);
    assert_eq!(stable(&mut group), [Err(()), Err(())], "of somebody else");
    group.end_transaction(ProducerId(7), false);
    assert_eq!(stable(&mut group), [Ok(1), Ok(-1)]);
    group.answer(Request::CommitOffsets(commit));
    group.reload();
    group.end_transaction(ProducerId(7), true);
    assert_eq!(stable(&mut group), [Ok(5), Ok(6)]);
    group.assert_state_is_the_log();
}

#[test]
fn a_group_with_nothing_but_an_open_transaction_is_there_until_it_ends() {
    let mut group = Driven::new(GroupConfig::default());
    group.answer(Request::CommitOffsets(commit_in(7, &[("t", 0, 5)])));
    group.expire();
    assert!(!group.group.is_gone());
    group.end_transaction(ProducerId(7), false);
    assert!(group.group.is_gone());
    group.answer(Request::CommitOffsets(commit_in(7, &[("t", 0, 5)])));
    assert_eq!(group.answer(Request::Delete), Reply::Delete(Ok(())));
    group.end_transaction(ProducerId(7), true);
    assert!(group.group.is_gone(), "deleted before it was committed");
}

#[test]
fn a_generation_without_a_group_is_told_in_the_words_of_its_version() {
    let mut group = Driven::new(GroupConfig::default());
    let not_found = GroupError::GroupIdNotFound("Group g not found.".to_owned());
    for (version, error) in [(5, GroupError::IllegalGeneration), (6, not_found)] {
        let mut commit = commit_in(7, &[("t", 0, 5)]);
        commit.version = version;
        commit.identity.generation = 3;
        let answer = group.answer(Request::CommitOffsets(commit));
        assert_eq!(answer, Reply::CommitOffsets(Err(error)));
    }
}

#[derive(Debug, Clone)]
enum Event {
    Commit(i32),
    CommitIn { producer: i64, partition: i32 },
    End { producer: i64, committed: bool },
    DeleteOffsets(i32),
    Reload,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        (0..2).prop_map(Event::Commit),
        (0i64..3, 0..2).prop_map(|(producer, partition)| Event::CommitIn {
            producer,
            partition
        }),
        (0i64..3, any::<bool>()).prop_map(|(producer, committed)| Event::End {
            producer,
            committed
        }),
        (0..2).prop_map(Event::DeleteOffsets),
        Just(Event::Reload),
    ]
}

/// What a partition has, as told by the last offset in the log that counts.
#[derive(Default)]
struct Model {
    /// By partition: commits in the order of the log, each with its producer while that is undecided.
    commits: BTreeMap<i32, Vec<(Option<i64>, i64)>>,
}

impl Model {
    fn end(&mut self, producer: i64, committed: bool) {
        for commits in self.commits.values_mut() {
            commits.retain(|(of, _)| committed || *of != Some(producer));
            for (of, _) in commits.iter_mut().filter(|(of, _)| *of == Some(producer)) {
                *of = None;
            }
        }
    }

    fn told(&self, partition: i32) -> Result<i64, ()> {
        let commits = self.commits.get(&partition).into_iter().flatten();
        let (open, decided): (Vec<_>, Vec<_>) = commits.partition(|(of, _)| of.is_some());
        match open.is_empty() {
            true => Ok(decided.last().map_or(-1, |(_, offset)| *offset)),
            false => Err(()),
        }
    }
}

proptest! {
    #[test]
    fn of_all_commits_the_last_one_that_counts_is_told(
        events in prop::collection::vec(event(), 1..60)
    ) {
        let (mut group, mut model) = (Driven::new(GroupConfig::default()), Model::default());
        for (event, offset) in events.iter().zip(10..) {
            match *event {
                Event::Commit(partition) => {
                    group.commit(&[("t", partition, offset)]);
                    model.commits.entry(partition).or_default().push((None, offset));
                }
                Event::CommitIn { producer, partition } => {
                    let commit = commit_in(producer, &[("t", partition, offset)]);
                    group.answer(Request::CommitOffsets(commit));
                    let commits = model.commits.entry(partition).or_default();
                    commits.push((Some(producer), offset));
                }
                Event::End { producer, committed } => {
                    group.end_transaction(ProducerId(producer), committed);
                    model.end(producer, committed);
                }
                Event::DeleteOffsets(partition) => {
                    let asked = vec![(Arc::from("t"), vec![partition])];
                    group.answer(Request::DeleteOffsets(asked));
                    model.commits.remove(&partition);
                }
                Event::Reload => group.reload(),
            }
            group.assert_state_is_the_log();
            prop_assert_eq!(stable(&mut group), vec![model.told(0), model.told(1)]);
        }
    }
}
