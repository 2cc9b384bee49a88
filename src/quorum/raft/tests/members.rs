//! Manual addition and removal of voters.

use std::time::Duration;

use super::cluster::{Cluster, simulate, wait};
use crate::raft::{ChangeMember, MemberError};
use milena_wire::model::BrokerId;

fn remove(node: i32) -> ChangeMember {
    let node = BrokerId(node);
    ChangeMember::RemoveVoter { node }
}

/// Starts three connected voters and returns them with the leader first.
async fn three(cluster: &mut Cluster) -> [i32; 3] {
    let leader = cluster.form(3).await;
    wait(1_000).await;
    [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

#[test]
fn the_next_leader_does_not_promote_a_removed_voter() {
    simulate(1, async |mut cluster| {
        let [leader, next, removed] = three(&mut cluster).await;
        let announce = ChangeMember::Announce {
            node: BrokerId(removed),
            address: format!("node:{removed}"),
            votes: false,
        };
        cluster.change(leader, announce).await.unwrap();
        cluster.change(leader, remove(removed)).await.unwrap();
        cluster.stop(leader).await;
        cluster.start(leader);
        wait(5_000).await;
        assert_eq!(cluster.leader(Duration::ZERO).await, next);
        let described = cluster.describe(next).await;
        assert_eq!((described.voters.len(), described.observers.len()), (2, 1));
    });
}

/// A leader makes no announcement while it lacks its majority, so it can look like a stopped node.
#[test]
fn a_leader_leaves_its_removal_to_its_successor() {
    simulate(1, async |mut cluster| {
        let [leader, ..] = three(&mut cluster).await;
        let result = cluster.change(leader, remove(leader)).await;
        let next = cluster.leader(Duration::from_secs(1)).await;
        let successor = Some(BrokerId(next));
        assert_eq!(result, Err(MemberError::NotLeader { leader: successor }));
        assert_eq!(cluster.change(next, remove(leader)).await, Ok(()));
        assert_eq!(cluster.describe(leader).await.leader, successor);
    });
}

#[test]
fn an_interrupted_removal_has_an_unknown_outcome() {
    simulate(1, async |mut cluster| {
        let [leader, _, removed] = three(&mut cluster).await;
        cluster.network.cut_off(leader);
        let heal = async {
            wait(3_000).await;
            cluster.network.heal();
        };
        let (result, ()) = tokio::join!(cluster.change(leader, remove(removed)), heal);
        assert_eq!(result, Err(MemberError::Undecided));
    });
}

#[test]
fn a_removal_that_would_lose_the_majority_is_rejected() {
    simulate(1, async |mut cluster| {
        let [leader, dead, alive] = three(&mut cluster).await;
        cluster.crash(dead).await;
        wait(3_000).await;
        let result = cluster.change(leader, remove(alive));
        let result = tokio::time::timeout(Duration::from_secs(5), result).await;
        assert!(
            matches!(result, Ok(Err(MemberError::NotDone(_)))),
            "{result:?}"
        );
        assert_eq!(cluster.change(leader, remove(dead)).await, Ok(()));
    });
}

#[test]
fn a_voter_without_an_id_or_an_address_is_refused_and_nothing_changes() {
    simulate(1, async |mut cluster| {
        let [leader, ..] = three(&mut cluster).await;
        let add = |node, address: &str| ChangeMember::AddVoter {
            node: BrokerId(node),
            address: address.to_owned(),
        };
        for change in [add(-1, "node:0"), add(4, ""), remove(-1)] {
            let result = cluster.change(leader, change).await;
            assert!(matches!(result, Err(MemberError::NotDone(_))), "{result:?}");
            assert_eq!(cluster.describe(leader).await.addresses.len(), 3);
        }
    });
}
