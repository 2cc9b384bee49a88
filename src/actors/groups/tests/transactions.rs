//! Transactional offset commits, from the request to the marker in the log.

use std::time::Duration;

use super::fixture::*;
use super::lifecycle::memory;
use crate::partition::messages::{AppendReply, Marker, WriteMarker};
use crate::runtime::gather::{Gathered, gather};
use milena_coordination::messages::{
    FetchOffsets, GroupError, Reply, Request, TransactionalProducer,
};
use milena_wire::model::{ProducerEpoch, ProducerId};

fn commit_in(producer: i64, epoch: i16, offset: i64) -> Request {
    let Request::CommitOffsets(mut commit) = commit(offset) else {
        panic!("expected an offset commit");
    };
    commit.version = 5;
    commit.transaction = Some(TransactionalProducer {
        id: ProducerId(producer),
        epoch: ProducerEpoch(epoch),
    });
    Request::CommitOffsets(commit)
}

/// Sends a marker as the transaction coordinator would, with the bumped epoch.
async fn send_end(
    groups: &GroupFixture,
    producer: i64,
    epoch: i16,
    committed: bool,
) -> Gathered<AppendReply> {
    let (mut slots, gathered) = gather(1);
    let write = WriteMarker {
        marker: Marker {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(epoch),
            coordinator_epoch: 0,
            committed,
            transaction_version: 2,
        },
        deadline: groups.partitions.clock.now() + Duration::from_secs(3),
        slot: slots.pop().unwrap(),
    };
    groups.partitions.ask(OFFSETS, write);
    groups.partitions.settle().await;
    gathered
}

async fn end(groups: &GroupFixture, producer: i64, epoch: i16, committed: bool) -> bool {
    let ended = send_end(groups, producer, epoch, committed).await;
    matches!(ended.all().await.pop().flatten(), Some(Ok(_)))
}

/// Returns the group's stable offset, or `None` if an open transaction has a pending one.
async fn stable(groups: &GroupFixture, group: &str) -> Option<i64> {
    let request = Request::FetchOffsets(FetchOffsets {
        member: None,
        require_stable: true,
        wanted: Some(vec![milena_coordination::messages::RequestedOffsets {
            topic: ORDERS.into(),
            topic_id: Default::default(),
            partitions: vec![0],
        }]),
    });
    match groups.call(group, request).await {
        Some(Reply::FetchOffsets(Ok(offsets))) => {
            (!offsets[0].unstable).then_some(offsets[0].offset.0)
        }
        other => panic!("{other:?}"),
    }
}

#[actix::test]
async fn transactional_offsets_stay_pending_until_the_marker_across_restarts() {
    tokio::time::pause();
    let disk = memory();
    let mut groups = GroupFixture::start(disk.clone(), &[]).await;
    assert_eq!(groups.commit("a", 1).await, stored());
    for committed in [false, true] {
        let epoch = i16::from(committed);
        for group in ["a", "b"] {
            let commit = commit_in(7, epoch, 5);
            assert_eq!(groups.call(group, commit).await, stored());
            assert_eq!(stable(&groups, group).await, None);
        }
        assert_eq!(groups.committed("a").await, 1);
        groups.partitions.stop().await;
        groups = GroupFixture::start(disk.clone(), &[]).await;
        assert_eq!(stable(&groups, "a").await, None, "{committed}");
        assert!(end(&groups, 7, epoch + 1, committed).await);
        let expected = if committed { (5, 5) } else { (1, -1) };
        let reply = (stable(&groups, "a").await, stable(&groups, "b").await);
        assert_eq!(reply, (Some(expected.0), Some(expected.1)));
    }
    groups.partitions.stop().await;
    let groups = GroupFixture::start(disk, &[]).await;
    assert_eq!(stable(&groups, "b").await, Some(5));
}

#[actix::test]
async fn a_fenced_producer_commits_nothing() {
    tokio::time::pause();
    let groups = GroupFixture::start(memory(), &[]).await;
    assert_eq!(groups.call("g", commit_in(7, 0, 5)).await, stored());
    assert!(end(&groups, 7, 1, true).await);
    let fenced = failed(GroupError::InvalidProducerEpoch);
    assert_eq!(groups.call("g", commit_in(7, 0, 6)).await, fenced);
    assert_eq!(stable(&groups, "g").await, Some(5));
    assert_eq!(
        groups.commit("g", 6).await,
        stored(),
        "other clients are unaffected"
    );
}

#[actix::test]
async fn marker_is_acknowledged_only_once_committed() {
    tokio::time::pause();
    let disk = memory();
    let mut groups = GroupFixture::by_hand(disk, &[("flush.messages", "1")]).await;
    groups.partitions.work_all().await;
    let commit = groups.send("g", commit_in(7, 0, 5)).await;
    groups.partitions.work_all().await;
    assert_eq!(answer(commit).await, stored());
    let ended = send_end(&groups, 7, 1, true).await;
    let late = groups.send("g", fetch_all()).await;
    groups.partitions.work_all().await;
    assert!(matches!(ended.all().await.pop().flatten(), Some(Ok(_))));
    assert!(matches!(answer(late).await, Some(Reply::FetchOffsets(Ok(reply))) if reply.len() == 1));
    // From here on, the disk is paused.
    let ended = send_end(&groups, 8, 1, true).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let reply = ended.all().await.pop().flatten();
    assert!(matches!(reply, Some(Err(_))), "{reply:?}");
    let ended = send_end(&groups, 9, 1, true).await;
    groups.change(&[super::lifecycle::leader(2)]).await;
    groups.partitions.work_all().await;
    let reply = ended.all().await.pop().flatten();
    assert!(!matches!(reply, Some(Ok(_))), "{reply:?}");
}
