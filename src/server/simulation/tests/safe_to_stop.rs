//! The health check does not rely on nodes that only seem to work.

use super::scenario::{BROKERS, Scenario};
use super::*;

const ROUTE: &str = "/health/safe-to-stop";

#[test]
fn a_follower_that_cannot_reach_the_leader_of_an_idle_partition_does_not_count() {
    Simulation::run(1, async |simulation| {
        let scenario = Scenario::with_topic(&simulation).await;
        scenario.pass_seconds(2).await;
        let checked = scenario.active_controller().await;
        assert_eq!(scenario.get(checked, ROUTE).await.0, 200);
        let others: Vec<String> = BROKERS
            .into_iter()
            .filter(|id| *id != checked)
            .map(scenario::host)
            .collect();
        simulation.network().cut(&others[0], &others[1]);
        scenario.pass_seconds(2).await;
        let (status, body) = scenario.get(checked, ROUTE).await;
        assert!(status == 503 && body.contains("[under-min-isr]"), "{body}");
        simulation.network().heal();
        scenario.pass_seconds(40).await;
        assert_eq!(scenario.get(checked, ROUTE).await.0, 200);
    });
}

#[test]
fn a_voter_whose_disk_has_just_frozen_does_not_count() {
    for frozen in BROKERS {
        Simulation::run(1, async |simulation| {
            let mut scenario = Scenario::with_topic(&simulation).await;
            scenario.pass_seconds(2).await;
            let checked = frozen % 3 + 1;
            assert_eq!(scenario.get(checked, ROUTE).await.0, 200);
            let hours = Duration::from_secs(3600)..=Duration::from_secs(7200);
            scenario.node(frozen).slow_disk(hours);
            let (status, body) = scenario.get(checked, ROUTE).await;
            assert!(status == 503, "node {frozen} is frozen: {body}");
        });
    }
}
