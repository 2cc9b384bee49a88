//! Tests of how a leader serves follower fetches.

use std::sync::Arc;

use crate::partition::delayed_fetch::DelayedFetch;
use crate::partition::host::tests::fixture::*;
use crate::partition::messages::{FetchingReplica, Read, ReadReply};
use crate::runtime::gather::gather;
use milena_metadata::MetadataRecord;
use milena_storage::disk::MemoryDisk;
use milena_wire::model::{BrokerId, DirectoryId, LeaderEpoch, Offset};

const FOLLOWER: i32 = 2;

/// Starts a host that leads a partition with one other ISR member.
async fn leader() -> Fixture {
    let mut records = topic("t", 1, &[]);
    for record in &mut records {
        if let MetadataRecord::Partition {
            replicas,
            directories,
            isr,
            ..
        } = record
        {
            *replicas = vec![NODE, BrokerId(FOLLOWER)];
            *directories = vec![DirectoryId::ZERO; 2];
            isr.clone_from(replicas);
        }
    }
    Fixture::start(Arc::new(MemoryDisk::new()), &records).await
}

struct Fetch<'a> {
    id: i32,
    offset: i64,
    last_epoch: i32,
    waiter: Option<&'a DelayedFetch>,
}

async fn fetch(fixture: &Fixture, fetch: Fetch<'_>) -> ReadReply {
    let (mut slots, gathered) = gather(1);
    let read = Read {
        offset: Offset(fetch.offset),
        bytes_max: 1 << 20,
        whole_first_batch: true,
        committed_only: false,
        any_replica: false,
        nearer: Vec::new(),
        replica: Some(FetchingReplica {
            id: BrokerId(fetch.id),
            broker_epoch: 5,
        }),
        replica_log_start: Offset::NONE,
        watch: None,
        current_epoch: Some(LeaderEpoch(0)),
        last_fetched_epoch: Some(LeaderEpoch(fetch.last_epoch)).filter(|epoch| epoch.0 >= 0),
        waker: fetch.waiter.map(DelayedFetch::waker),
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, read);
    gathered.all().await.pop().flatten().unwrap()
}

fn from(offset: i64) -> Fetch<'static> {
    Fetch {
        id: FOLLOWER,
        offset,
        last_epoch: if offset > 0 { 0 } else { -1 },
        waiter: None,
    }
}

#[actix::test]
async fn a_follower_that_waits_is_woken_by_the_append_and_its_next_fetch_commits_it() {
    tokio::time::pause();
    let fixture = leader().await;
    let waiter = DelayedFetch::new(1);
    let waiting = Fetch {
        waiter: Some(&waiter),
        ..from(0)
    };
    assert!(fetch(&fixture, waiting).await.unwrap().plan.is_empty());
    let written = fixture.append(1, batch("a", EPOCH));
    waiter.woken().await;
    let found = fetch(&fixture, from(0)).await.unwrap();
    assert_eq!(
        (found.plan.next_offset(), found.high_watermark),
        (Offset(1), Offset(0))
    );
    assert!(fixture.read(1, 0, None).await.unwrap().plan.is_empty());
    let found = fetch(&fixture, from(1)).await.unwrap();
    assert_eq!(found.high_watermark, Offset(1));
    assert_eq!(outcome(written).await, Ok(0));
    assert_eq!(
        fixture.clock.now().0,
        0,
        "no request waited for its deadline"
    );
}

#[actix::test]
async fn only_a_fetch_of_an_assigned_replica_without_divergence_commits() {
    tokio::time::pause();
    let fixture = leader().await;
    let written = fixture.append(1, batch("a", EPOCH));
    fixture.settle().await;
    let stranger = Fetch { id: 9, ..from(1) };
    let refused = fetch(&fixture, stranger).await.unwrap_err().to_string();
    assert_eq!(refused, "the leader epoch is newer than the current one, 0");
    // A debugging tool that reads like a replica.
    let tool = Fetch { id: -2, ..from(0) };
    assert_eq!(
        fetch(&fixture, tool).await.unwrap().plan.next_offset(),
        Offset(1)
    );
    let parted = fetch(&fixture, from(2)).await.unwrap().diverging;
    assert_eq!(parted, Some((LeaderEpoch(0), Offset(1))));
    let view = fixture.read(1, 0, None).await.unwrap();
    assert_eq!(view.high_watermark, Offset(0));
    fetch(&fixture, from(1)).await.unwrap();
    assert_eq!(outcome(written).await, Ok(0));
}
