//! Unclean leader elections are reported, and other leader changes are not.

use super::cluster::{config_with, start_three};
use super::reassignment::{admin, create, move_to};
use super::*;

const SETTLE: Duration = Duration::from_secs(5);
const REPORT: &str = "unclean leader election";

#[test]
fn an_unclean_election_is_logged_once_and_clean_leader_changes_are_not() {
    Simulation::run(1, async |simulation| {
        warnings::capture();
        let settings = [("unclean.leader.election.enable", "true")];
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let _brokers = start_three(&mut nodes, &settings).await;
        let admin = admin(&simulation);
        // The new leader joins the ISR in the same record that completes the reassignment.
        create(&admin, &[3]).await;
        move_to(&simulation, &admin, &[2]).await;
        move_to(&simulation, &admin, &[2, 1]).await;
        nodes[1].kill().await;
        simulation.pass(SETTLE).await;
        assert_eq!(warnings::containing(REPORT), [""; 0]);

        // Broker 2 returns after the last replica in the ISR has died.
        nodes[0].kill().await;
        let _two = nodes[1]
            .start(config_with("broker-2", 2, &settings))
            .await
            .unwrap();
        // Its log is empty, so the election first waits for broker 1.
        simulation.pass(16 * SETTLE).await;
        let _one = nodes[0]
            .start(config_with("broker-1", 1, &settings))
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        let lines = warnings::containing(REPORT);
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].contains("letters-0: broker 2 "), "{lines:?}");
    });
}
