//! Committed offsets of topics that are deleted while their group has no coordinator.

use super::client::{Client, Membership, Topic};
use super::cluster::{config_with, start_three};
use super::*;
use milena_wire::message;
use milena_wire::protocol::messages::OffsetFetchRequest;
use milena_wire::protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;

const SETTLE: Duration = Duration::from_secs(5);
const SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "1"),
];

#[test]
fn a_new_coordinator_removes_the_offsets_of_deleted_and_recreated_topics() {
    Simulation::run(1, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let brokers = start_three(&mut nodes, SETTINGS).await;
        let client = Client::new(&simulation, "consumer", 3);
        client.find_coordinator("readers").await.unwrap();
        let no_member = Membership {
            id: String::new(),
            epoch: -1,
        };
        for name in ["kept", "deleted", "recreated"] {
            brokers[0].create_topic(name, 1, &[]).await.unwrap();
            simulation.pass(SETTLE).await;
            let id = brokers[0].image().topic(name).unwrap().id;
            let committed = client.commit("readers", &no_member, (Topic { name, id }, 0), 7);
            assert_eq!(committed.await, Ok(0));
        }
        let image = brokers[0].image();
        let coordinator = image.topic("__consumer_offsets").unwrap().partitions[0].leader;
        let id = usize::try_from(coordinator.0).unwrap();
        nodes[id - 1].kill().await;
        simulation.pass(SETTLE).await;
        let other = &brokers[id % 3];
        other.delete_topic("deleted").await.unwrap();
        other.delete_topic("recreated").await.unwrap();
        other.create_topic("recreated", 1, &[]).await.unwrap();
        let host = format!("broker-{id}");
        let _restarted = nodes[id - 1]
            .start(config_with(&host, id, SETTINGS))
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        // The newest version of OffsetFetch hides topics without an id, so this one needs one.
        other.create_topic("deleted", 1, &[]).await.unwrap();
        simulation.pass(SETTLE).await;

        let request = message!(OffsetFetchRequest {
            groups: vec![message!(OffsetFetchRequestGroup {
                group_id: "readers".into(),
                member_epoch: -1,
                topics: None,
            })],
        });
        let coordinator = Client::of(&simulation, "tool", &host, 9092);
        let response = coordinator.send(request).await.unwrap();
        let topics: Vec<_> = response.groups[0]
            .topics
            .iter()
            .map(|topic| topic.topic_id)
            .collect();
        let kept = image.topic("kept").unwrap().id;
        assert_eq!(topics, [milena_wire::protocol::messages::wire_uuid(kept)]);
    });
}
