//! Voters that restart without their log.

use std::time::Duration;

use openraft::EntryPayload;

use super::cluster::{Cluster, seeds, simulate, wait};
use crate::raft::peer_messages::{Append, PeerRequest};
use crate::raft::stored::StoredEntry;
use crate::raft::types::{Entry, LogId, Vote};
use milena_metadata::MetadataRecord;

#[test]
fn a_voter_with_an_empty_disk_catches_up_and_is_promoted() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            let leader = cluster.form(3).await;
            for number in 0..50 {
                cluster.commit(number).await;
            }
            let emptied = leader % 3 + 1;
            cluster.crash(emptied).await;
            cluster.replace_disk(emptied);
            cluster.config.is_new_cluster = false;
            cluster.start(emptied);
            wait(5_000).await;
            let described = cluster.describe(leader).await;
            assert_eq!(described.voters.len(), 3, "seed {seed}: {described:?}");
            assert_eq!(cluster.elections(), 1, "seed {seed}");
            // It is a voter again, so the quorum survives the loss of the leader.
            cluster.crash(leader).await;
            let last = cluster.commit(100).await;
            wait(1_000).await;
            let described = cluster.describe(emptied).await;
            assert!(described.high_watermark > last, "seed {seed}");
        });
    }
}

#[test]
fn a_voter_whose_last_entry_is_damaged_receives_it_again() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            let leader = cluster.form(3).await;
            cluster.commit(1).await;
            wait(1_000).await;
            let damaged = leader % 3 + 1;
            cluster.crash(damaged).await;
            cluster.damage_last_entry(damaged);
            cluster.start(damaged);
            let last = cluster.commit(2).await;
            wait(5_000).await;
            let described = cluster.describe(damaged).await;
            assert!(described.high_watermark > last, "seed {seed}");
            assert_eq!(cluster.elections(), 1, "seed {seed}");
        });
    }
}

#[test]
fn a_voter_with_an_empty_disk_does_not_elect_a_stale_leader() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            let leader = cluster.form(3).await;
            let old = leader % 3 + 1;
            let emptied = (leader + 1) % 3 + 1;
            cluster.network.cut_off(old);
            for number in 0..3 {
                cluster.commit(number).await;
            }
            cluster.crash(leader).await;
            cluster.crash(emptied).await;
            cluster.replace_disk(emptied);
            cluster.config.is_new_cluster = false;
            cluster.network.heal();
            cluster.start(emptied);
            wait(30_000).await;
            assert_eq!(cluster.elections(), 1, "seed {seed}: no node may lead");
            // The node with the complete log returns; the listeners compare the committed entries.
            cluster.start(leader);
            cluster.commit(100).await;
            wait(5_000).await;
            let described = cluster.describe(emptied).await;
            assert_eq!(described.voters.len(), 3, "seed {seed}: {described:?}");
        });
    }
}

/// Returns the leader, the voter that saw another one empty, and that one, which has caught up.
async fn empty_a_voter_during_an_election(cluster: &mut Cluster) -> [i32; 3] {
    let first = cluster.form(3).await;
    let behind = first % 3 + 1;
    let emptied = (first + 1) % 3 + 1;
    cluster.network.cut_off(behind);
    cluster.commit(0).await;
    cluster.crash(first).await;
    cluster.crash(emptied).await;
    cluster.network.heal();
    cluster.replace_disk(emptied);
    cluster.config.is_new_cluster = false;
    cluster.start(emptied);
    // Meanwhile, the lagging voter requests its vote and cannot win.
    wait(3_000).await;
    cluster.start(first);
    wait(5_000).await;
    [first, behind, emptied]
}

#[test]
fn a_new_leader_does_not_demote_an_absent_voter_that_it_once_saw_empty() {
    for seed in seeds(2) {
        simulate(seed, async |mut cluster| {
            let [first, behind, emptied] = empty_a_voter_during_an_election(&mut cluster).await;
            // Any response would show the next leader that this voter has a log again.
            cluster.crash(emptied).await;
            for round in 0.. {
                assert!(round < 50, "seed {seed}: node {behind} is never elected");
                cluster.crash(first).await;
                wait(2_000).await;
                cluster.start(first);
                wait(3_000).await;
                if cluster.leader(Duration::from_secs(10)).await == behind {
                    break;
                }
            }
            wait(1_000).await;
            assert_eq!(
                cluster.describe(behind).await.voters.len(),
                3,
                "seed {seed}"
            );
        });
    }
}

#[test]
fn a_voter_that_was_empty_at_an_election_keeps_its_vote_under_the_next_leader() {
    for seed in seeds(10) {
        simulate(seed, async |mut cluster| {
            empty_a_voter_during_an_election(&mut cluster).await;
            cluster.crash(cluster.leader(Duration::ZERO).await).await;
            wait(3_000).await;
            let committed = tokio::time::timeout(Duration::from_secs(5), cluster.commit(1));
            assert!(committed.await.is_ok(), "seed {seed}");
        });
    }
}

#[test]
fn a_node_stops_rather_than_follow_a_leader_that_lacks_committed_entries() {
    simulate(1, async |mut cluster| {
        let leader = cluster.form(3).await;
        let follower = leader % 3 + 1;
        let mut committed = 0;
        for number in 0..10 {
            committed = cluster.commit(number).await;
        }
        wait(1_000).await;
        let usurper = Vote::new_committed(99, 7);
        let first = Entry {
            log_id: LogId::new(usurper.leader_id, 0),
            payload: EntryPayload::Blank,
        };
        let append = PeerRequest::Append(Append {
            leader: usurper.into(),
            previous: None,
            entries: vec![StoredEntry::of(&first).unwrap()],
            committed: None,
        });
        // A restart must not lose the commit index, even without contact to other nodes.
        cluster.network.cut_off(follower);
        for stops in 1..=2 {
            cluster.deliver(follower, &append).await;
            wait(100).await;
            let failures = cluster.failures();
            assert_eq!(failures.len(), stops, "{failures:?}");
            let expected = format!("node 7 leads term 99 without committed entry {committed}");
            assert!(failures[stops - 1].1.contains(&expected), "{failures:?}");
            cluster.crash(follower).await;
            cluster.start(follower);
            wait(100).await;
        }
        cluster.network.heal();
        let last = cluster.commit(10).await;
        wait(1_000).await;
        assert_eq!(cluster.describe(follower).await.high_watermark, last + 1);
    });
}

#[test]
fn a_long_snapshot_arrives_in_parts() {
    simulate(1, async |mut cluster| {
        cluster.config.snapshot_entries = 20;
        let leader = cluster.form(3).await;
        let follower = leader % 3 + 1;
        cluster.crash(follower).await;
        let long = MetadataRecord::FeatureLevel {
            name: "x".repeat(5 << 19),
            level: 1,
        };
        cluster.propose_to(leader, long).await.unwrap();
        for number in 0..50 {
            cluster.commit(number).await;
        }
        cluster.start(follower);
        wait(3_000).await;
        let last = cluster.commit(50).await;
        wait(100).await;
        let described = cluster.describe(follower).await;
        assert_eq!(described.high_watermark, last + 1);
    });
}
