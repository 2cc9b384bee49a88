//! Scenarios in which a clock that is behind, or a full disk, must not cost records.

use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::*;
use milena_wire::model::ErrorCode;

const FLOOR_BYTES: u64 = 1_000_000;
const MONTH_MS: i64 = 30 * 86_400_000;

fn config_of(id: i32) -> ServerConfig {
    let floor = FLOOR_BYTES.to_string();
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("log.retention.check.interval.ms", "1000"),
        ("log.message.timestamp.type", "LogAppendTime"),
        ("milena.disk.free.bytes.min", &floor),
    ];
    node_config(&host(id), id, &settings)
}

/// Broker 1 has the only replica of `letters`.
async fn start(simulation: &Simulation) -> Scenario {
    init_logging(simulation);
    let mut scenario = Scenario::new(simulation, "broker");
    scenario.start(config_of).await;
    scenario.create_assigned_topic("letters", &[&[1]]).await;
    scenario.pass_seconds(5).await;
    scenario
}

async fn offsets(scenario: &Scenario) -> std::ops::Range<i64> {
    let offsets = scenario
        .broker(1)
        .partition("letters", 0)
        .offsets()
        .await
        .unwrap();
    offsets.start.0..offsets.end.0
}

#[test]
fn records_of_a_leader_that_is_a_month_behind_survive_the_correction_of_its_clock() {
    // Directly after a jump, directly after a start, and once the clocks have been compared.
    for (restarts, seconds) in [(false, 0), (true, 0), (false, 10)] {
        Simulation::run(1, async |simulation| {
            let mut scenario = start(&simulation).await;
            scenario.node(1).set_clock(-MONTH_MS);
            if restarts {
                scenario.node(1).kill().await;
                scenario.restart(1, config_of(1)).await;
            }
            scenario.pass_seconds(seconds).await;
            assert_eq!(scenario.produce(1, "letters", 0, -1).await, ErrorCode::None);
            scenario.node(1).set_clock(0);
            scenario.pass_seconds(10).await;
            assert_eq!(offsets(&scenario).await, 0..1, "{restarts}, {seconds}");
        });
    }
}

#[test]
fn a_full_disk_expires_single_batches_only_if_that_frees_space() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        for _ in 0..10 {
            let partition = scenario.broker(1).partition("letters", 0);
            partition.send("x".repeat(100_000)).await.unwrap();
        }
        for id in BROKERS {
            scenario.node(id).limit_space(Some(FLOOR_BYTES - 1));
        }
        // There is room to copy three batches.
        for (bytes, start) in [("450000", 0), ("350000", 0), ("250000", 7)] {
            let limit = [("retention.bytes", Some(bytes))];
            scenario
                .broker(1)
                .alter_topic("letters", &limit)
                .await
                .unwrap();
            scenario.pass_seconds(10).await;
            assert_eq!(offsets(&scenario).await, start..10, "{bytes} bytes");
        }
        scenario.assert_writable("letters").await;
    });
}
