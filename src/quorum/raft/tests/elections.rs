//! Leader elections after failures, on a seeded network with slow disks.

use std::time::Duration;

use super::cluster::{Cluster, seeds, simulate, wait};
use milena_wire::model::BrokerId;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// How long it takes until another node leads.
async fn next_leader(cluster: &Cluster) -> Duration {
    let began = cluster.now();
    cluster.leader(ms(60_000)).await;
    cluster.now() - began
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = |seed| {
        simulate(seed, async |mut cluster| {
            let leader = cluster.form(3).await;
            cluster.network.lose(10);
            cluster.commit(1).await;
            cluster.crash(leader).await;
            cluster.commit(2).await;
            cluster.start(leader);
            wait(1_000).await;
            cluster.history()
        })
    };
    assert_ne!(run(1), run(2));
    for seed in seeds(3) {
        let again = std::thread::spawn(move || run(seed)).join().unwrap();
        assert_eq!(run(seed), again, "seed {seed}");
    }
}

/// Two simultaneous candidates can defeat each other, which costs another round.
#[test]
fn when_a_leader_dies_another_leads_within_a_second() {
    for voters in [3, 5] {
        let fail_over = |seed| {
            simulate(seed, async |mut cluster| {
                let leader = cluster.form(voters).await;
                cluster.commit(1).await;
                cluster.crash(leader).await;
                next_leader(&cluster).await
            })
        };
        let mut took: Vec<Duration> = seeds(10).map(fail_over).collect();
        took.sort();
        let usual = took[took.len() / 2];
        let longest = took[took.len() - 1];
        let late = took.iter().filter(|took| **took > ms(1_000)).count();
        println!("{voters} voters: usually {usual:?}, at most {longest:?}, {late} late");
        assert!(late * 20 <= took.len() && longest < ms(2_000), "{took:?}");
    }
}

#[test]
fn a_stopping_leader_transfers_its_leadership() {
    for seed in seeds(3) {
        let took = simulate(seed, async |mut cluster| {
            let leader = cluster.form(3).await;
            cluster.commit(1).await;
            let began = cluster.now();
            cluster.stop(leader).await;
            cluster.leader(ms(60_000)).await;
            cluster.commit(2).await;
            cluster.now() - began
        });
        println!("seed {seed}: {took:?}");
        assert!(took < ms(100), "{took:?}, seed {seed}");
    }
}

#[test]
fn a_stopped_leader_abandons_its_requests_to_a_silent_voter() {
    simulate(0, async |mut cluster| {
        let leader = cluster.form(3).await;
        cluster.network.cut_off(leader % 3 + 1);
        cluster.commit(1).await;
        // The task that reconciles the membership ends in its next round.
        assert!(!cluster.uses_transport_after_shutdown(leader, ms(600)).await);
    });
}

#[test]
fn a_partitioned_voter_does_not_disrupt_the_leader_when_it_returns() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            let leader = cluster.form(3).await;
            cluster.commit(1).await;
            let epoch = cluster.describe(leader).await.leader_epoch;
            let follower = leader % 3 + 1;
            cluster.network.cut_off(follower);
            wait(10_000).await;
            cluster.commit(2).await;
            cluster.network.heal();
            wait(2_000).await;
            let described = cluster.describe(follower).await;
            assert_eq!(described.leader.map(|id| id.0), Some(leader), "seed {seed}");
            assert_eq!(described.leader_epoch, epoch, "seed {seed}");
            assert_eq!(cluster.elections(), 1, "seed {seed}");
        });
    }
}

#[test]
fn slow_flushes_start_no_election_and_do_not_prevent_one() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            let leader = cluster.form(3).await;
            cluster.set_disk_time(ms(300));
            for number in 0..20 {
                cluster.commit(number).await;
            }
            assert_eq!(cluster.elections(), 1, "seed {seed}");
            cluster.crash(leader).await;
            let took = next_leader(&cluster).await;
            println!("seed {seed}: {took:?}");
            assert!(took < ms(6_000), "{took:?}, seed {seed}");
        });
    }
}

#[test]
fn a_leader_that_reaches_only_a_minority_lets_the_others_elect() {
    for (seed, outage_ms) in seeds(4).zip([0, 120_000].into_iter().cycle()) {
        simulate(seed, async |mut cluster| {
            let leader = cluster.form(5).await;
            cluster.commit(1).await;
            wait(1_000).await;
            let [dead, unreached, late] = [0, 1, 2].map(|step| (leader + step) % 5 + 1);
            cluster.crash(dead).await;
            cluster.crash(late).await;
            cluster.network.cut(leader, unreached);
            cluster.network.cut(leader, late);
            wait(outage_ms).await;
            cluster.start(late);
            wait(25_000).await;
            assert_ne!(cluster.leader(ms(0)).await, leader, "seed {seed}");
        });
    }
}

/// Waits until one of these nodes has won an election, which may be before it announces that.
async fn winner(cluster: &Cluster, candidates: &[i32]) -> i32 {
    for _ in 0..60_000 {
        for id in candidates {
            if cluster.describe(*id).await.leader == Some(BrokerId(*id)) {
                return *id;
            }
        }
        wait(1).await;
    }
    panic!("none of {candidates:?} has won an election");
}

#[test]
fn a_leader_that_never_reaches_its_majority_lets_the_others_elect() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            let dead = cluster.form(5).await;
            cluster.commit(1).await;
            cluster.network.set_round_trip(ms(40));
            cluster.crash(dead).await;
            let mut running = Vec::from_iter((1..=5).filter(|id| *id != dead));
            let leader = winner(&cluster, &running).await;
            running.retain(|id| *id != leader);
            // The links break before its first request arrives. Only one follower remains.
            for unreached in &running[1..] {
                cluster.network.cut(leader, *unreached);
            }
            assert_ne!(cluster.leader(ms(25_000)).await, leader, "seed {seed}");
            cluster.commit(2).await;
        });
    }
}
