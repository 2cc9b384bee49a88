//! Transactional offset commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::harness::{Harness, commit_by};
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

/// Fetches the stable offsets of topic `t`. An unstable offset is `Err`.
fn stable(group: &mut Harness) -> Vec<Result<i64, ()>> {
    let request = FetchOffsets {
        member: None,
        require_stable: true,
        wanted: Some(vec![crate::messages::RequestedOffsets {
            topic: Arc::from("t"),
            topic_id: Default::default(),
            partitions: vec![0, 1],
        }]),
    };
    match group.call(Request::FetchOffsets(request)) {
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
fn transactional_offsets_take_effect_at_the_commit_marker() {
    let mut group = Harness::new(GroupConfig::default());
    group.commit(&[("t", 0, 1)]);
    let done = Reply::CommitOffsets(Ok(vec![Ok(()), Ok(())]));
    let commit = commit_in(7, &[("t", 0, 5), ("t", 1, 6)]);
    assert_eq!(group.call(Request::CommitOffsets(commit.clone())), done);
    assert_eq!(stable(&mut group), [Err(()), Err(())]);
    assert_eq!(
        group.fetch_all(),
        [("t".to_owned(), 0, 1)],
        "the offset is unchanged"
    );
    group.end_transaction(ProducerId(8), true);
    assert_eq!(
        stable(&mut group),
        [Err(()), Err(())],
        "another producer's marker"
    );
    group.end_transaction(ProducerId(7), false);
    assert_eq!(stable(&mut group), [Ok(1), Ok(-1)]);
    group.call(Request::CommitOffsets(commit));
    group.reload();
    group.end_transaction(ProducerId(7), true);
    assert_eq!(stable(&mut group), [Ok(5), Ok(6)]);
    group.assert_state_matches_log();
}

#[test]
fn group_with_only_pending_offsets_exists_until_the_transaction_ends() {
    let mut group = Harness::new(GroupConfig::default());
    group.call(Request::CommitOffsets(commit_in(7, &[("t", 0, 5)])));
    group.expire();
    assert!(!group.group.is_gone());
    group.end_transaction(ProducerId(7), false);
    assert!(group.group.is_gone());
    group.call(Request::CommitOffsets(commit_in(7, &[("t", 0, 5)])));
    assert_eq!(group.call(Request::Delete), Reply::Delete(Ok(())));
    group.end_transaction(ProducerId(7), true);
    assert!(group.group.is_gone(), "deleted before it was committed");
}

#[test]
fn error_for_an_unknown_group_depends_on_the_txn_offset_commit_version() {
    let mut group = Harness::new(GroupConfig::default());
    let not_found = GroupError::GroupIdNotFound("Group g not found.".to_owned());
    for (version, error) in [(5, GroupError::IllegalGeneration), (6, not_found)] {
        let mut commit = commit_in(7, &[("t", 0, 5)]);
        commit.version = version;
        commit.identity.generation = 3;
        let reply = group.call(Request::CommitOffsets(commit));
        assert_eq!(reply, Reply::CommitOffsets(Err(error)));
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

/// The reference model: a partition's offset is its last committed one in log order.
#[derive(Default)]
struct Model {
    /// Commits by partition in log order, each with its producer while its transaction is open.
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

    fn expected(&self, partition: i32) -> Result<i64, ()> {
        let commits = self.commits.get(&partition).into_iter().flatten();
        let (open, decided): (Vec<_>, Vec<_>) = commits.partition(|(of, _)| of.is_some());
        if open.is_empty() {
            Ok(decided.last().map_or(-1, |(_, offset)| *offset))
        } else {
            Err(())
        }
    }
}

proptest! {
    #[test]
    fn fetch_returns_the_last_committed_offset_in_log_order(
        events in prop::collection::vec(event(), 1..60)
    ) {
        let mut group = Harness::new(GroupConfig::default());
        let mut model = Model::default();
        for (event, offset) in events.iter().zip(10..) {
            match *event {
                Event::Commit(partition) => {
                    group.commit(&[("t", partition, offset)]);
                    model.commits.entry(partition).or_default().push((None, offset));
                }
                Event::CommitIn { producer, partition } => {
                    let commit = commit_in(producer, &[("t", partition, offset)]);
                    group.call(Request::CommitOffsets(commit));
                    let commits = model.commits.entry(partition).or_default();
                    commits.push((Some(producer), offset));
                }
                Event::End { producer, committed } => {
                    group.end_transaction(ProducerId(producer), committed);
                    model.end(producer, committed);
                }
                Event::DeleteOffsets(partition) => {
                    let partitions = vec![(Arc::from("t"), vec![partition])];
                    group.call(Request::DeleteOffsets(partitions));
                    model.commits.remove(&partition);
                }
                Event::Reload => group.reload(),
            }
            group.assert_state_matches_log();
            prop_assert_eq!(stable(&mut group), vec![model.expected(0), model.expected(1)]);
        }
    }
}
