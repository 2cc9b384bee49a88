//! Scenarios of the share coordinator: pruning its log, and deleted topics.

use super::client::{Client, Topic};
use super::*;
use milena_wire::message;
use milena_wire::model::SHARE_GROUP_STATE;
use milena_wire::protocol::messages::{
    FindCoordinatorRequest, InitializeShareGroupStateRequest, ReadShareGroupStateSummaryRequest,
    Uuid, WriteShareGroupStateRequest, initialize_share_group_state_request as initialize,
    read_share_group_state_summary_request as summary, wire_uuid,
    write_share_group_state_request as write,
};

/// Enough pruning rounds to snapshot an idle share-partition and delete its older records.
const PRUNED_WITHIN: Duration = Duration::from_secs(5 * 60);

async fn initialize(client: &Client, topic_id: Uuid, partition: i32) {
    let request = message!(InitializeShareGroupStateRequest {
        group_id: "g".into(),
        topics: vec![message!(initialize::InitializeStateData {
            topic_id: topic_id,
            partitions: vec![message!(initialize::PartitionData {
                partition: partition,
                state_epoch: 1,
                start_offset: 7,
            })],
        })],
    });
    let response = client.send(request).await.unwrap();
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

async fn write_start_offset(client: &Client, topic_id: Uuid, start_offset: i64) {
    let request = message!(WriteShareGroupStateRequest {
        group_id: "g".into(),
        topics: vec![message!(write::WriteStateData {
            topic_id: topic_id,
            partitions: vec![message!(write::PartitionData {
                state_epoch: 1,
                start_offset: start_offset,
            })],
        })],
    });
    let response = client.send(request).await.unwrap();
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

async fn start_offsets(client: &Client, topic_id: Uuid) -> Vec<i64> {
    let partitions = [0, 1].map(|index| message!(summary::PartitionData { partition: index }));
    let request = message!(ReadShareGroupStateSummaryRequest {
        group_id: "g".into(),
        topics: vec![message!(summary::ReadStateSummaryData {
            topic_id: topic_id,
            partitions: partitions.to_vec(),
        })],
    });
    let response = client.send(request).await.unwrap();
    let results = response.results[0].partitions.iter();
    results.map(|result| result.start_offset).collect()
}

#[test]
fn the_share_state_log_shrinks_to_one_snapshot_per_live_share_partition() {
    Simulation::run(1, async |simulation| {
        let settings = [
            ("listeners", "PLAINTEXT://broker-1:9092"),
            ("share.coordinator.state.topic.num.partitions", "1"),
        ];
        let config = || ServerConfig::embedded(&settings).unwrap();
        let mut node = simulation.node("broker-1");
        let broker = node.start(config()).await.unwrap();
        let flushed = [("flush.messages", "1")];
        broker.create_topic("jobs", 2, &flushed).await.unwrap();
        let topic_id = broker.image().topic("jobs").unwrap().id;
        let client = Client::new(&simulation, "leader", 1);
        let jobs = Topic {
            name: "jobs",
            id: topic_id,
        };
        for partition in [0, 1] {
            let records = [(None, 0); 107];
            let produced = client.produce(jobs, partition, &records, simulation.now(), None);
            assert_eq!(produced.await.unwrap().0, 0);
        }
        let lookup = message!(FindCoordinatorRequest {
            key_type: 2,
            coordinator_keys: vec![format!("g:{topic_id}:0").as_str().into()],
        });
        assert_eq!(
            client.send(lookup).await.unwrap().coordinators[0].node_id,
            1
        );
        let topic_id = wire_uuid(topic_id);
        initialize(&client, topic_id, 0).await;
        initialize(&client, topic_id, 1).await;
        for start_offset in 8..=107 {
            write_start_offset(&client, topic_id, start_offset).await;
        }
        simulation.pass(PRUNED_WITHIN).await;
        let stored = broker.partition(SHARE_GROUP_STATE, 0).offsets().await;
        assert_eq!(stored.unwrap(), Offset(102)..Offset(104));

        node.lose_power().await;
        let broker = node.start(config()).await.unwrap();
        let client = Client::new(&simulation, "leader", 1);
        simulation.pass(Duration::from_secs(1)).await;
        assert_eq!(start_offsets(&client, topic_id).await, [107, 7]);

        broker.delete_topic("jobs").await.unwrap();
        client.purge(jobs).await.unwrap();
        simulation.pass(PRUNED_WITHIN).await;
        let stored = broker.partition(SHARE_GROUP_STATE, 0).offsets().await;
        assert_eq!(stored.unwrap(), Offset(106)..Offset(106));
    });
}
