//! Classic group membership through the actors: parked joins and session timeouts.

use std::sync::Arc;
use std::time::Duration;

use super::fixture::*;
use milena_coordination::messages::{GroupError, Reply, Request};
use milena_storage::disk::MemoryDisk;

/// Joins and syncs as the only member, and returns the member id.
async fn join_and_sync(groups: &GroupFixture, group: &str, session_timeout_ms: i32) -> String {
    let joined = groups.call(group, join("", session_timeout_ms)).await;
    let Some(Reply::Join(Ok(joined))) = joined else {
        panic!("{joined:?}");
    };
    let member = joined.member_id.to_string();
    let synced = groups.call(group, sync(&member, joined.generation)).await;
    assert!(matches!(synced, Some(Reply::Sync(Ok(_)))), "{synced:?}");
    member
}

#[actix::test]
async fn member_is_removed_exactly_at_its_session_timeout() {
    tokio::time::pause();
    let groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    let member = join_and_sync(&groups, "g", 10_000).await;
    let heartbeat = || Request::Heartbeat(identity(&member, 1));
    let alive = Some(Reply::Heartbeat(Ok(())));
    tokio::time::sleep(Duration::from_millis(9_990)).await;
    assert_eq!(groups.call("g", heartbeat()).await, alive);
    tokio::time::sleep(Duration::from_millis(9_990)).await;
    assert_eq!(groups.list().await.unwrap(), ["g Stable"]);
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(groups.list().await.unwrap(), ["g Empty"]);
    let gone = Some(Reply::Heartbeat(Err(GroupError::UnknownMemberId)));
    assert_eq!(groups.call("g", heartbeat()).await, gone);
}

#[actix::test]
async fn sessions_of_loaded_members_start_at_load_time() {
    tokio::time::pause();
    let disk = Arc::new(MemoryDisk::new());
    let groups = GroupFixture::start(disk.clone(), &[]).await;
    let member = join_and_sync(&groups, "g", 10_000).await;
    groups.partitions.stop().await;
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let groups = GroupFixture::start(disk, &[]).await;
    tokio::time::sleep(Duration::from_millis(9_990)).await;
    let heartbeat = Request::Heartbeat(identity(&member, 1));
    let alive = Some(Reply::Heartbeat(Ok(())));
    assert_eq!(groups.call("g", heartbeat).await, alive);
}

#[actix::test]
async fn join_completes_as_soon_as_all_members_have_rejoined() {
    tokio::time::pause();
    let groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    let member = join_and_sync(&groups, "g", 10_000).await;
    let second = groups.send("g", join("", 10_001)).await;
    let heartbeat = Request::Heartbeat(identity(&member, 1));
    let rebalance = Some(Reply::Heartbeat(Err(GroupError::RebalanceInProgress)));
    assert_eq!(groups.call("g", heartbeat).await, rebalance);
    let first = groups.call("g", join(&member, 10_000)).await;
    let (Some(Reply::Join(Ok(first))), Some(Reply::Join(Ok(second)))) =
        (first, answer(second).await)
    else {
        panic!("both joins must succeed");
    };
    assert_eq!((first.generation, second.generation), (2, 2));
    assert_eq!((&*first.leader, first.members.len()), (&*member, 2));
    assert!(
        groups.partitions.clock.now().0 < 10,
        "no timeout was needed"
    );
}

#[actix::test]
async fn heartbeats_write_no_records() {
    tokio::time::pause();
    let groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    let member = join_and_sync(&groups, "g", 10_000).await;
    let end = groups.partitions.dir.logs.list()[0]
        .1
        .reader
        .log_end_offset();
    for _ in 0..1_000 {
        let heartbeat = Request::Heartbeat(identity(&member, 1));
        let alive = Some(Reply::Heartbeat(Ok(())));
        assert_eq!(groups.call("g", heartbeat).await, alive);
    }
    assert_eq!(
        groups.partitions.dir.logs.list()[0]
            .1
            .reader
            .log_end_offset(),
        end
    );
}

#[actix::test]
async fn a_joined_member_keeps_the_memory_for_its_assignment_and_later_subscriptions() {
    const SUBSCRIPTION: usize = 100_000;
    tokio::time::pause();
    for (assignor, copies) in [("range", 3), ("cooperative-sticky", 5)] {
        let groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
        let mut request = join("", 10_000);
        if let Request::Join(join) = &mut request {
            join.protocols = vec![(assignor.into(), vec![0; SUBSCRIPTION].into())];
        }
        let joined = groups.call("g", request).await;
        assert!(matches!(joined, Some(Reply::Join(Ok(_)))), "{joined:?}");
        assert!(groups.memory.held() >= copies * SUBSCRIPTION, "{assignor}");
    }
}
