//! The quorum on slow links and disks, and the leader's work for each node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::cluster::{Cluster, seeds, simulate, wait};
use crate::timeouts::{TimeoutSettings, Timeouts};
use milena_metadata::MetadataRecord;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Kills the leader, and returns the time until another one has committed an entry.
async fn fail_over(cluster: &mut Cluster, number: i64) -> Duration {
    let leader = cluster.leader(ms(60_000)).await;
    cluster.crash(leader).await;
    let began = cluster.now();
    cluster.commit(number).await;
    let took = cluster.now() - began;
    cluster.start(leader);
    took
}

#[test]
fn three_slow_voters_keep_their_leader_and_replace_a_dead_one() {
    keep_the_leader_and_replace_a_dead_one(3);
}

#[test]
fn five_slow_voters_keep_their_leader_and_replace_a_dead_one() {
    keep_the_leader_and_replace_a_dead_one(5);
}

fn keep_the_leader_and_replace_a_dead_one(voters: i32) {
    let delays = [(250, 1), (1_000, 1), (0, 800), (0, 2_000), (1_000, 2_000)];
    for seed in seeds(2) {
        for (round_trip, write) in delays {
            let case = format!("seed {seed}, round trip {round_trip} ms, write {write} ms");
            simulate(seed, async |mut cluster| {
                cluster.form(voters).await;
                cluster.network.set_round_trip(ms(round_trip));
                cluster.set_disk_time(ms(write));
                wait(20_000).await;
                cluster.commit(0).await;
                let elections = cluster.elections();
                for number in 1..20 {
                    cluster.commit(number).await;
                    wait(5_000).await;
                }
                assert_eq!(cluster.elections(), elections, "{case}");
                let took = fail_over(&mut cluster, 20).await;
                println!("{case}: {took:?}");
                assert!(took < ms(1_000 + 15 * (round_trip + write)), "{case}");
            });
        }
    }
}

#[test]
fn a_fail_over_is_fast_again_after_the_slowness_has_ended() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            cluster.form(3).await;
            cluster.network.set_round_trip(ms(2_000));
            wait(60_000).await;
            cluster.commit(1).await;
            cluster.network.set_round_trip(Duration::ZERO);
            wait(70_000).await;
            let took = fail_over(&mut cluster, 2).await;
            assert!(took < ms(1_200), "{took:?}, seed {seed}");
        });
    }
}

#[test]
fn a_configured_leader_timeout_outlasts_a_pause_of_the_leader() {
    for (leader_ms, elections) in [(700, 2), (5_000, 1)] {
        simulate(1, async |mut cluster| {
            cluster.config.timeouts = Timeouts::new(TimeoutSettings {
                leader: ms(leader_ms),
                ..TimeoutSettings::default()
            });
            let leader = cluster.form(3).await;
            cluster.commit(1).await;
            cluster.network.cut_off(leader);
            wait(2_000).await;
            cluster.network.heal();
            wait(10_000).await;
            assert_eq!(cluster.elections(), elections, "{leader_ms} ms");
        });
    }
}

#[test]
fn an_entry_is_encoded_once_for_any_number_of_nodes() {
    for voters in [3, 15] {
        simulate(1, async |mut cluster| {
            let leader = cluster.form(voters).await;
            wait(1_000).await;
            cluster.network.record_requests();
            let record = MetadataRecord::FeatureLevel {
                name: "x".repeat(10_000),
                level: 1,
            };
            cluster.propose_to(leader, record).await.unwrap();
            wait(1_000).await;
            let mut requests = cluster.network.record_requests();
            requests.retain(|request| request.len() > 10_000);
            let buffers: BTreeSet<_> = requests.iter().map(|it| it.as_ptr()).collect();
            assert_eq!((requests.len() as i32, buffers.len()), (voters - 1, 1));
        });
    }
}
