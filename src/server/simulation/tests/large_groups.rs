//! Groups whose records exceed the broker's `message.max.bytes`.

use super::scenario::Scenario;
use crate::simulation::Simulation;
use milena_wire::message;
use milena_wire::model::{CONSUMER_OFFSETS, ErrorCode};
use milena_wire::protocol::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest};

async fn coordinator(scenario: &Scenario, through: i32) -> i32 {
    scenario.pass_seconds(15).await;
    let request = message!(FindCoordinatorRequest {
        coordinator_keys: vec!["group".into()]
    });
    let response = scenario.connect(through, 9092).send(request).await;
    response.unwrap().coordinators[0].node_id
}

fn join(member: &str, topics: usize) -> ConsumerGroupHeartbeatRequest {
    let names = (0..topics).map(|number| format!("{number:0100}").as_str().into());
    message!(ConsumerGroupHeartbeatRequest {
        group_id: "group".into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(names.collect()),
        topic_partitions: Some(Vec::new()),
    })
}

#[test]
fn a_group_of_20000_topics_forms_and_fails_over_unless_the_topic_has_its_own_limit() {
    for (topics, with_limit) in [
        (200, ErrorCode::None),
        (20_000, ErrorCode::UnknownServerError),
    ] {
        Simulation::run(1, async |simulation| {
            let mut scenario = Scenario::with_topic(&simulation).await;
            // The first request creates the offsets topic.
            coordinator(&scenario, 1).await;
            let first = coordinator(&scenario, 1).await;
            let joined = scenario
                .connect(first, 9092)
                .send(join("a", topics))
                .await
                .unwrap();
            assert_eq!(joined.error_code, 0);

            scenario.node(first).kill().await;
            let second = coordinator(&scenario, first % 3 + 1).await;
            let connection = scenario.connect(second, 9092);
            let heartbeat = message!(ConsumerGroupHeartbeatRequest {
                group_id: "group".into(),
                member_id: "a".into(),
                member_epoch: joined.member_epoch,
            });
            assert_eq!(connection.send(heartbeat).await.unwrap().error_code, 0);

            let limit = [("max.message.bytes", Some("1000000"))];
            scenario
                .broker(second)
                .alter_topic(CONSUMER_OFFSETS, &limit)
                .await
                .unwrap();
            let response = connection.send(join("b", topics)).await.unwrap();
            assert_eq!(response.error_code, with_limit.code());
        });
    }
}
