//! What is answered to those who fetch as replicas, and to consumers in the rack of a follower.

use super::brokers_tests::PORT;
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

struct Ask<'a> {
    leader_epoch: i32,
    offset: i64,
    /// The broker that asks, and its epoch; -1 for a consumer.
    replica: (i32, i64),
    rack: &'a str,
}

async fn ask(cluster: &Cluster, broker: i32, ask: Ask<'_>) -> PartitionData {
    let partition = message!(FetchPartition {
        partition: 0,
        current_leader_epoch: ask.leader_epoch,
        fetch_offset: ask.offset,
        partition_max_bytes: 1 << 20,
    });
    let mut request = message!(FetchRequest {
        max_bytes: 1 << 20,
        min_bytes: 1,
        session_epoch: -1,
        rack_id: ask.rack.into(),
        topics: vec![message!(FetchTopic {
            topic_id: wire_uuid(cluster.key.0),
            partitions: vec![partition],
        })],
    });
    request.replica_state.replica_id = ask.replica.0;
    request.replica_state.replica_epoch = ask.replica.1;
    let network = Arc::new(cluster.simulation.network().host("client"));
    let host = name_of(BrokerId(broker));
    let options = ConnectorOptions::default();
    let connector = Connector::start(network, &host, PORT, options, Arc::new(|| [7; 16]));
    let mut answer = connector.send(request).await.unwrap();
    answer.responses.remove(0).partitions.remove(0)
}

#[test]
fn strangers_and_those_of_another_time_are_refused_and_change_nothing() {
    Simulation::run(8, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        // Somebody else leads, so that there is an earlier epoch.
        cluster.authority.fence(BrokerId(1), true);
        cluster.authority.fence(BrokerId(1), false);
        cluster.simulation.pass(Duration::from_secs(2)).await;
        cluster.write();
        cluster.simulation.pass(TIMEOUT).await;
        let leader = cluster.partition().leader;
        assert_eq!(leader, BrokerId(2));
        let registered = cluster.authority.image().brokers[&BrokerId(3)].broker_epoch;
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
            let asked = Ask {
                leader_epoch,
                offset: 2,
                replica,
                rack: "",
            };
            let answer = ask(&cluster, leader.0, asked).await;
            assert_eq!(ErrorCode::from_code(answer.error_code), Some(expected));
            assert!(answer.records.unwrap_or_default().is_empty());
        }
        assert_eq!(cluster.views().await[1].high_watermark, before);
        assert_eq!(cluster.partition().isr.len(), 3);
        assert_eq!(cluster.check().await, 2);
    });
}

#[test]
fn a_consumer_is_sent_to_the_replica_in_its_rack_and_reads_there_what_is_committed() {
    Simulation::run(9, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        (0..3).for_each(|_| cluster.write());
        cluster.simulation.pass(Duration::from_secs(2)).await;
        let consumer = |offset, rack| Ask {
            leader_epoch: -1,
            offset,
            replica: (-1, -1),
            rack,
        };
        let sent_to = async |rack| {
            let answer = ask(&cluster, 1, consumer(0, rack)).await;
            let has_records = !answer.records.unwrap_or_default().is_empty();
            (answer.preferred_read_replica, has_records)
        };
        assert_eq!(sent_to("rack-2").await, (2, false));
        assert_eq!(sent_to("rack-3").await, (3, false));
        assert_eq!(sent_to("").await, (-1, true));
        assert_eq!(sent_to("elsewhere").await, (-1, true));
        let near = ask(&cluster, 2, consumer(0, "rack-2")).await;
        assert_eq!((near.error_code, near.high_watermark), (0, 3));
        assert!(!near.records.unwrap_or_default().is_empty());
        let end = ask(&cluster, 2, consumer(3, "rack-2")).await;
        assert_eq!(end.error_code, 0);
        let beyond = ask(&cluster, 2, consumer(4, "rack-2")).await;
        let code = ErrorCode::from_code(beyond.error_code);
        assert_eq!(code, Some(ErrorCode::OffsetOutOfRange));
    });
}

/// Broker 3 was away while much was written, and is slowed down by its leader or by itself.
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
            match is_by_leader {
                true => broker.throttles.leader.set_rate(400),
                false => broker.throttles.follower.set_rate(400),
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
fn a_throttled_follower_catches_up_slowly_and_one_in_sync_waits_for_nothing() {
    catches_up_slowly(true);
    catches_up_slowly(false);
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
