//! A change of topics reaches the groups that it concerns, and no others.

use std::sync::Arc;
use std::time::Duration;

use super::fixture::*;
use crate::partition::host::tests::fixture::{topic, topic_id};
use milena_coordination::messages::{Client, ConsumerHeartbeat, Reply, Request};
use milena_metadata::MetadataRecord;
use milena_storage::disk::MemoryDisk;
use milena_wire::model::Uuid;

/// Longer than the minimum time between two resolutions of a group's regexes.
const PAUSE: Duration = Duration::from_secs(11);

fn subscribe(regex: &str) -> Request {
    Request::ConsumerHeartbeat(ConsumerHeartbeat {
        client: Client {
            id: "client".into(),
            host: "/127.0.0.1".into(),
        },
        member_id: "member".into(),
        member_epoch: 0,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: Some(60_000),
        subscribed_topics: Some(Vec::new()),
        subscribed_regex: Some(regex.into()),
        server_assignor: None,
        owned: Some(Default::default()),
        access: None,
        fresh: Uuid([1; 16]),
    })
}

fn records_in_log(groups: &GroupFixture) -> i64 {
    groups.partitions.dir.logs.list()[0]
        .1
        .reader
        .log_end_offset()
        .0
}

#[actix::test]
async fn a_change_writes_the_same_records_beside_100_groups_as_beside_2() {
    tokio::time::pause();
    for count in [2, 100] {
        let mut groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
        for number in 0..count {
            let reply = groups
                .call(&format!("g{number}"), subscribe(&format!("t{number}-.*")))
                .await;
            assert!(
                matches!(reply, Some(Reply::ConsumerHeartbeat(Ok(_)))),
                "{reply:?}"
            );
        }
        let removal = vec![MetadataRecord::RemoveTopic { id: topic_id(3) }];
        // A group stores its new matches and its new epoch.
        for (change, records) in [
            (topic("other", 2, &[]), 0),
            (topic("t1-a", 3, &[]), 2),
            (removal, 2),
        ] {
            let before = records_in_log(&groups);
            groups.change(&change).await;
            tokio::time::sleep(PAUSE).await;
            assert_eq!(records_in_log(&groups) - before, records);
        }
    }
}

#[actix::test]
async fn a_topic_that_is_created_during_the_append_of_a_subscription_is_not_missed() {
    tokio::time::pause();
    let mut groups = GroupFixture::by_hand(Arc::new(MemoryDisk::new()), &[]).await;
    let _reply = groups.send("g", subscribe("t.*")).await;
    groups.send_change(&topic("t", 2, &[])).wait().await;
    assert_eq!(records_in_log(&groups), 0);
    groups.partitions.work_all().await;
    let joined = records_in_log(&groups);
    tokio::time::sleep(PAUSE).await;
    groups.partitions.work_all().await;
    assert_eq!(records_in_log(&groups), joined + 2);
}
