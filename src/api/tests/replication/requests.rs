//! Tests of Fetch and ListOffsets from replicas, and of consumers that fetch from followers.

use super::brokers::PORT;
use super::*;
use milena_net::connector::{Connector, ConnectorOptions};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena_wire::protocol::messages::fetch_response::PartitionData;
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};
use milena_wire::protocol::messages::{FetchRequest, ListOffsetsRequest, wire_uuid};

struct Fetch<'a> {
    leader_epoch: i32,
    offset: i64,
    /// The replica id and broker epoch; -1 for a consumer.
    replica: (i32, i64),
    rack: &'a str,
}

async fn fetch(cluster: &Cluster, broker: i32, params: Fetch<'_>) -> PartitionData {
    let partition = message!(FetchPartition {
        partition: 0,
        current_leader_epoch: params.leader_epoch,
        fetch_offset: params.offset,
        partition_max_bytes: 1 << 20,
    });
    let mut request = message!(FetchRequest {
        max_bytes: 1 << 20,
        min_bytes: 1,
        session_epoch: -1,
        rack_id: params.rack.into(),
        topics: vec![message!(FetchTopic {
            topic_id: wire_uuid(cluster.key.0),
            partitions: vec![partition],
        })],
    });
    request.replica_state.replica_id = params.replica.0;
    request.replica_state.replica_epoch = params.replica.1;
    let network = Arc::new(cluster.simulation.network().host("client"));
    let host = name_of(BrokerId(broker));
    let options = ConnectorOptions::default();
    let connector = Connector::start(network, &host, PORT, options, Arc::new(|| [7; 16]));
    let mut response = connector.send(request).await.unwrap();
    response.responses.remove(0).partitions.remove(0)
}

#[test]
fn fetches_from_unknown_replicas_or_with_wrong_epochs_are_rejected() {
    Simulation::run(8, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        // Move leadership, so that an earlier leader epoch exists.
        cluster.controller.fence(BrokerId(1), true);
        cluster.controller.fence(BrokerId(1), false);
        cluster.simulation.pass(Duration::from_secs(2)).await;
        cluster.write();
        cluster.simulation.pass(TIMEOUT).await;
        let leader = cluster.partition().leader;
        assert_eq!(leader, BrokerId(2));
        let registered = cluster.controller.image().brokers[&BrokerId(3)].broker_epoch;
        cluster.simulation.network().isolate("host-3");
        cluster.write();
        cluster.simulation.pass(Duration::from_millis(50)).await;
        let before = cluster.views().await[1].high_watermark;
        let epoch = cluster.partition().leader_epoch.0;
        for (leader_epoch, replica, expected) in [
            (epoch, (9, -1), ErrorCode::UnknownLeaderEpoch),
            (-1, (9, -1), ErrorCode::NotLeaderOrFollower),
            (epoch - 1, (3, registered), ErrorCode::FencedLeaderEpoch),
            (epoch + 1, (3, registered), ErrorCode::UnknownLeaderEpoch),
            (epoch, (3, registered - 1), ErrorCode::NotLeaderOrFollower),
        ] {
            let params = Fetch {
                leader_epoch,
                offset: 2,
                replica,
                rack: "",
            };
            let response = fetch(&cluster, leader.0, params).await;
            assert_eq!(ErrorCode::from_code(response.error_code), Some(expected));
            assert!(response.records.unwrap_or_default().is_empty());
        }
        assert_eq!(cluster.views().await[1].high_watermark, before);
        assert_eq!(cluster.partition().isr.len(), 3);
        assert_eq!(cluster.check().await, 2);
    });
}

#[test]
fn a_consumer_is_redirected_to_the_replica_in_its_rack_and_reads_committed_records() {
    Simulation::run(9, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        (0..3).for_each(|_| cluster.write());
        cluster.simulation.pass(Duration::from_secs(2)).await;
        let consumer = |offset, rack| Fetch {
            leader_epoch: -1,
            offset,
            replica: (-1, -1),
            rack,
        };
        let sent_to = async |rack| {
            let response = fetch(&cluster, 1, consumer(0, rack)).await;
            let has_records = !response.records.unwrap_or_default().is_empty();
            (response.preferred_read_replica, has_records)
        };
        assert_eq!(sent_to("rack-2").await, (2, false));
        assert_eq!(sent_to("rack-3").await, (3, false));
        assert_eq!(sent_to("").await, (-1, true));
        assert_eq!(sent_to("elsewhere").await, (-1, true));
        let near = fetch(&cluster, 2, consumer(0, "rack-2")).await;
        assert_eq!((near.error_code, near.high_watermark), (0, 3));
        assert!(!near.records.unwrap_or_default().is_empty());
        let end = fetch(&cluster, 2, consumer(3, "rack-2")).await;
        assert_eq!(end.error_code, 0);
        let beyond = fetch(&cluster, 2, consumer(4, "rack-2")).await;
        let code = ErrorCode::from_code(beyond.error_code);
        assert_eq!(code, Some(ErrorCode::OffsetOutOfRange));
    });
}

/// Restarts broker 3 far behind the leader, with either the leader or the follower throttle set.
fn catches_up_slowly(is_by_leader: bool) {
    let configs = [
        ("leader.replication.throttled.replicas", "*"),
        ("follower.replication.throttled.replicas", "*"),
    ];
    Simulation::run(10, async |simulation| {
        let mut cluster = Cluster::start(simulation, &configs).await;
        cluster.kill(2, false).await;
        for _ in 0..100 {
            cluster.write();
            cluster.simulation.pass(Duration::from_millis(5)).await;
        }
        cluster.simulation.pass(TIMEOUT).await;
        for broker in &cluster.brokers {
            if is_by_leader {
                broker.throttles.leader.set_rate(400);
            } else {
                broker.throttles.follower.set_rate(400);
            }
        }
        cluster.start_all().await;
        cluster.simulation.pass(Duration::from_secs(8)).await;
        assert_eq!(cluster.partition().isr.len(), 2);
        let acknowledged = cluster.acknowledged.borrow().len();
        cluster.write();
        cluster.simulation.pass(Duration::from_millis(50)).await;
        assert_eq!(cluster.acknowledged.borrow().len(), acknowledged + 1);
        cluster.simulation.pass(Duration::from_secs(40)).await;
        assert_eq!(cluster.partition().isr.len(), 3);
    });
}

#[test]
fn a_throttled_follower_catches_up_slowly_without_delaying_the_isr() {
    catches_up_slowly(true);
    catches_up_slowly(false);
}

/// Restarts the `stopped` followers 200 records behind, and writes `writes_per_tick` records every
/// 100 ms. Returns the ticks until the ISR is complete, and the writes that missed their tick.
async fn catch_up(
    simulation: Simulation,
    stopped: &[usize],
    writes_per_tick: usize,
) -> (u32, usize) {
    let mut cluster = Cluster::start(simulation, &[]).await;
    for at in stopped {
        cluster.kill(*at, false).await;
    }
    for _ in 0..200 {
        cluster.write();
        cluster.simulation.pass(Duration::from_millis(5)).await;
    }
    cluster.simulation.pass(TIMEOUT).await;
    cluster.start_all().await;
    let mut ticks = 0;
    let mut late = 0;
    while cluster.partition().isr.len() < 3 {
        assert!(ticks < 600, "the followers have not caught up");
        let expected = cluster.acknowledged.borrow().len() + writes_per_tick;
        (0..writes_per_tick).for_each(|_| cluster.write());
        cluster.simulation.pass(Duration::from_millis(100)).await;
        late += expected.saturating_sub(cluster.acknowledged.borrow().len());
        ticks += 1;
    }
    (ticks, late)
}

#[test]
fn catching_up_is_throttled_only_beside_producers_and_ends_at_any_produce_rate() {
    // The backlog takes about 75 ticks at the rate, and 5 writes per tick are twice the rate.
    for (writes_per_tick, expected_ticks) in [(0, 0..20), (1, 60..90), (5, 60..90)] {
        Simulation::run(11, async |simulation| {
            let (ticks, late) = catch_up(simulation, &[2], writes_per_tick).await;
            assert!(
                expected_ticks.contains(&ticks),
                "{writes_per_tick}: {ticks}"
            );
            assert_eq!(late, 0, "{writes_per_tick}");
        });
    }
}

#[test]
fn followers_that_the_partition_needs_for_min_isr_are_not_throttled() {
    Simulation::run(12, async |simulation| {
        let (ticks, _) = catch_up(simulation, &[1, 2], 1).await;
        assert!(ticks < 30, "{ticks}");
    });
}

#[test]
fn a_follower_answers_list_offsets_for_the_debugging_replica_id() {
    Simulation::run(8, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        cluster.write();
        cluster.simulation.pass(TIMEOUT).await;
        // The second record reaches broker 2 but is not committed.
        cluster.simulation.network().isolate("host-3");
        cluster.write();
        cluster.simulation.pass(Duration::from_millis(50)).await;
        let network = Arc::new(cluster.simulation.network().host("client"));
        let options = ConnectorOptions::default();
        let follower = Connector::start(network, "host-2", PORT, options, Arc::new(|| [7; 16]));
        let epoch = cluster.partition().leader_epoch.0;
        for (replica_id, current_leader_epoch, error, offset) in [
            (-2, -1, ErrorCode::None, 2),
            (-2, epoch, ErrorCode::None, 2),
            (-2, epoch + 1, ErrorCode::UnknownLeaderEpoch, -1),
            (-1, -1, ErrorCode::NotLeaderOrFollower, -1),
        ] {
            let partition = message!(ListOffsetsPartition {
                timestamp: -1,
                current_leader_epoch: current_leader_epoch,
            });
            let request = message!(ListOffsetsRequest {
                replica_id: replica_id,
                topics: vec![message!(ListOffsetsTopic {
                    name: "t".into(),
                    partitions: vec![partition],
                })],
            });
            let response = follower.send(request).await.unwrap();
            let result = &response.topics[0].partitions[0];
            assert_eq!((result.error_code, result.offset), (error.code(), offset));
        }
    });
}

#[test]
fn a_session_that_waits_at_a_new_leader_is_woken_when_the_high_watermark_advances() {
    Simulation::run(8, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        cluster.write();
        cluster.simulation.pass(TIMEOUT).await;
        // Broker 2 becomes the leader with a second record, which it cannot commit yet.
        cluster.simulation.network().isolate("host-3");
        cluster.write();
        cluster.simulation.pass(Duration::from_millis(50)).await;
        cluster.controller.fence(BrokerId(1), true);
        cluster.simulation.pass(Duration::from_millis(50)).await;
        let network = Arc::new(cluster.simulation.network().host("client"));
        let options = ConnectorOptions::default();
        let leader = Connector::start(network, "host-2", PORT, options, Arc::new(|| [7; 16]));
        let partition = message!(FetchPartition {
            current_leader_epoch: -1,
            fetch_offset: 1,
            partition_max_bytes: 1 << 20,
        });
        let mut request = message!(FetchRequest {
            max_bytes: 1 << 20,
            min_bytes: 1,
            session_epoch: 0,
            topics: vec![message!(FetchTopic {
                topic_id: wire_uuid(cluster.key.0),
                partitions: vec![partition],
            })],
        });
        let opened = leader.send(request.clone()).await.unwrap();
        let error = opened.responses[0].partitions[0].error_code;
        assert_eq!(error, ErrorCode::OffsetNotAvailable.code());

        request.session_id = opened.session_id;
        request.session_epoch = 1;
        request.max_wait_ms = 20_000;
        let waiting = actix_rt::spawn(async move { leader.send(request).await });
        cluster.simulation.pass(Duration::from_millis(50)).await;
        assert!(!waiting.is_finished());
        cluster.controller.fence(BrokerId(3), true);
        cluster.simulation.pass(Duration::from_secs(1)).await;
        assert!(waiting.is_finished());
        let response = waiting.await.unwrap().unwrap();
        assert_eq!(response.responses[0].partitions[0].high_watermark, 2);
    });
}
