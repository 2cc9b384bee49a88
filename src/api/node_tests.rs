//! What a node tells of itself: log directories, quorum, features, and the coordinators it has not.

use std::sync::Arc;

use super::gateway::{LogDirReplica, LogDirReport};
use super::testing_tests::Fixture;
use milena_actors::quorum::{QuorumDescription, QuorumReplica};
use milena_metadata::controller::{GROUP_VERSION, METADATA_VERSION, RECORDS_VERSION};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use milena_wire::protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use milena_wire::protocol::messages::update_features_request::FeatureUpdateKey;
use milena_wire::protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeQuorumRequest, DescribeQuorumResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

fn replica(topic: &str, partition: i32, size_bytes: i64) -> LogDirReplica {
    LogDirReplica {
        topic: Arc::from(topic),
        partition,
        size_bytes,
        offset_lag: 0,
        is_future: false,
    }
}

fn log_dirs(fixture: &Fixture, version: i16, asked: Option<&[(&str, &[i32])]>) -> String {
    let topics = asked.map(|asked| {
        asked
            .iter()
            .map(|(topic, partitions)| {
                message!(DescribableLogDirTopic {
                    topic: (*topic).into(),
                    partitions: partitions.to_vec(),
                })
            })
            .collect()
    });
    let request = message!(DescribeLogDirsRequest { topics: topics });
    let answer: DescribeLogDirsResponse = fixture.ask(version, request);
    let dirs = answer.results.iter().map(|dir| {
        let replicas: Vec<String> = dir
            .topics
            .iter()
            .flat_map(|topic| {
                let sizes = topic.partitions.iter();
                sizes.map(|p| format!("{}-{}={}", topic.name, p.partition_index, p.partition_size))
            })
            .collect();
        format!(
            "{} error {} {}/{} [{}]",
            dir.log_dir,
            dir.error_code,
            dir.usable_bytes,
            dir.total_bytes,
            replicas.join(" ")
        )
    });
    dirs.collect::<Vec<_>>().join("; ")
}

#[test]
fn log_directories_are_told_with_what_was_asked_for_in_them() {
    let fixture = Fixture::new();
    *fixture.node.log_dirs.borrow_mut() = vec![
        LogDirReport {
            path: "/data".into(),
            is_offline: false,
            total_bytes: 1000,
            usable_bytes: 400,
            is_cordoned: true,
            replicas: vec![replica("b", 0, 69), replica("a", 1, 0), replica("b", 1, 7)],
        },
        LogDirReport {
            path: "/gone".into(),
            is_offline: true,
            total_bytes: -1,
            usable_bytes: -1,
            is_cordoned: false,
            replicas: vec![],
        },
    ];
    let gone = "/gone error 56 -1/-1 []";
    for (asked, told) in [
        (None, "a-1=0 b-0=69 b-1=7"),
        (Some(&[("b", &[1, 5][..])][..]), "b-1=7"),
        (Some(&[("b", &[1][..]), ("b", &[0])]), "b-0=69 b-1=7"),
        (Some(&[("nosuch", &[0][..])]), ""),
        (Some(&[]), ""),
    ] {
        let told = format!("/data error 0 400/1000 [{told}]; {gone}");
        assert_eq!(log_dirs(&fixture, 5, asked), told);
    }
    for version in 1..=5 {
        let space = if version < 4 { "-1/-1" } else { "400/1000" };
        let told = format!("/data error 0 {space} [a-1=0 b-0=69 b-1=7]; {gone}");
        assert_eq!(log_dirs(&fixture, version, None), told);
    }
}

fn quorum(fixture: &Fixture, version: i16, topic: &str, partition: i32) -> String {
    let request = message!(DescribeQuorumRequest {
        topics: vec![message!(TopicData {
            topic_name: topic.into(),
            partitions: vec![message!(PartitionData {
                partition_index: partition
            })],
        })],
    });
    let answer: DescribeQuorumResponse = fixture.ask(version, request);
    let told = &answer.topics[0].partitions[0];
    let voters = told.current_voters.iter().map(|voter| {
        let is_caught_up = voter.last_caught_up_timestamp >= 0;
        let (id, end) = (voter.replica_id, voter.log_end_offset);
        format!("{id}@{end} caught up {is_caught_up}")
    });
    format!(
        "error {} leader {} epoch {} high watermark {} {:?}",
        told.error_code,
        told.leader_id,
        told.leader_epoch,
        told.high_watermark,
        voters.collect::<Vec<_>>()
    )
}

#[test]
fn the_quorum_is_described_under_the_name_kafka_gives_its_log() {
    let fixture = Fixture::new();
    let unknown = "error 3 leader 0 epoch 0 high watermark 0 []";
    let nobody = "error 5 leader 0 epoch 0 high watermark 0 []";
    assert_eq!(quorum(&fixture, 2, "__cluster_metadata", 0), nobody);
    let replica = |id, log_end_offset| QuorumReplica {
        id: BrokerId(id),
        log_end_offset,
    };
    *fixture.node.quorum.borrow_mut() = QuorumDescription {
        leader: Some(BrokerId(1)),
        leader_epoch: 3,
        high_watermark: 130,
        voters: vec![replica(1, Some(130)), replica(2, None)],
        ..QuorumDescription::default()
    };
    for (version, leader_is_caught_up) in [(0, false), (1, true), (2, true)] {
        let voters =
            format!(r#"["1@130 caught up {leader_is_caught_up}", "2@-1 caught up false"]"#);
        let told = format!("error 0 leader 1 epoch 3 high watermark 130 {voters}");
        assert_eq!(quorum(&fixture, version, "__cluster_metadata", 0), told);
        assert_eq!(quorum(&fixture, version, "__cluster_metadata", 1), unknown);
        assert_eq!(quorum(&fixture, version, "other", 0), unknown);
    }
}

fn update(fixture: &Fixture, version: i16, feature: &str, level: i16) -> UpdateFeaturesResponse {
    fixture.ask(
        version,
        message!(UpdateFeaturesRequest {
            timeout_ms: 5_000,
            feature_updates: vec![message!(FeatureUpdateKey {
                feature: feature.into(),
                max_version_level: level,
            })],
        }),
    )
}

#[test]
fn features_that_are_not_there_cannot_be_finalized() {
    let fixture = Fixture::new();
    for version in 0..=2 {
        let answer = update(&fixture, version, "no.such", 1);
        assert_eq!(answer.error_code, 95);
        assert_eq!(
            answer.error_message.as_deref(),
            Some(
                "The update failed for all features since the following feature had an error: Invalid update version 1 for feature no.such. Local controller 1 does not support this feature."
            )
        );
        assert!(answer.results.is_empty());
        let answer = update(&fixture, version, METADATA_VERSION, 33);
        assert_eq!((answer.error_code, answer.error_message), (0, None));
        assert_eq!(answer.results.len(), usize::from(version < 2));
    }
}

#[test]
fn an_update_to_a_release_passes_over_the_features_that_are_not_there() {
    let fixture = Fixture::new();
    let release = [
        (METADATA_VERSION, 33),
        ("share.version", 1),
        (GROUP_VERSION, 1),
    ];
    let update = |features: &[(&str, i16)]| {
        let updates = features.iter().map(|(feature, level)| {
            message!(FeatureUpdateKey {
                feature: (*feature).into(),
                max_version_level: *level,
                upgrade_type: 1,
            })
        });
        let request = message!(UpdateFeaturesRequest {
            timeout_ms: 5_000,
            feature_updates: updates.collect(),
        });
        let answer: UpdateFeaturesResponse = fixture.ask(2, request);
        answer.error_code
    };
    assert_eq!(update(&release), 0);
    let image = fixture.gateway.image.load();
    let finalized: Vec<&str> = image.features.keys().map(String::as_str).collect();
    assert_eq!(
        finalized,
        [
            "eligible.leader.replicas.version",
            GROUP_VERSION,
            METADATA_VERSION,
            RECORDS_VERSION,
            "transaction.version"
        ]
    );
    assert_eq!(
        update(&release[1..]),
        95,
        "asked for by itself it is refused"
    );
}

#[test]
fn the_quorum_keeps_its_one_voter() {
    let fixture = Fixture::new();
    let added: AddRaftVoterResponse = fixture.ask(1, AddRaftVoterRequest::default());
    let removed: RemoveRaftVoterResponse = fixture.ask(0, RemoveRaftVoterRequest::default());
    assert_eq!((added.error_code, removed.error_code), (35, 35));
    assert!(removed.error_message.is_some());
}

#[test]
fn a_broker_that_will_not_come_back_is_unregistered_and_this_one_stays() {
    let fixture = Fixture::new();
    fixture.register(2, &[("PLAINTEXT", 9093)]);
    let unregister = |id: i32| {
        let request = message!(UnregisterBrokerRequest { broker_id: id });
        let answer: UnregisterBrokerResponse = fixture.ask(0, request);
        answer.error_code
    };
    assert_eq!([unregister(2), unregister(2), unregister(1)], [0, 102, 42]);
    let image = fixture.gateway.image.load();
    let left: Vec<i32> = image.brokers.keys().map(|id| id.0).collect();
    assert_eq!(left, [1]);
}

#[test]
fn the_consumer_protocol_can_be_turned_off_and_on_again() {
    let fixture = Fixture::new();
    let level = |fixture: &Fixture| {
        let image = fixture.gateway.image.load();
        image.features.get(GROUP_VERSION).copied()
    };
    assert_eq!(level(&fixture), Some(1), "a new cluster has it");
    let answer = update(&fixture, 1, GROUP_VERSION, 2);
    assert_eq!(answer.error_code, 95);
    assert!(
        answer
            .error_message
            .unwrap()
            .ends_with("only supports versions 0-1")
    );
    assert_eq!(
        update(&fixture, 1, GROUP_VERSION, 0).error_code,
        95,
        "an upgrade goes up"
    );
    let answer: UpdateFeaturesResponse = fixture.ask(
        1,
        message!(UpdateFeaturesRequest {
            timeout_ms: 5_000,
            feature_updates: vec![message!(FeatureUpdateKey {
                feature: GROUP_VERSION.into(),
                max_version_level: 0,
                upgrade_type: 2,
            })],
        }),
    );
    assert_eq!((answer.error_code, level(&fixture)), (0, None));
    assert_eq!(update(&fixture, 1, GROUP_VERSION, 1).error_code, 0);
    assert_eq!(level(&fixture), Some(1));
}

#[test]
fn a_producer_with_half_an_identity_or_an_endless_transaction_is_refused_for_good() {
    let fixture = Fixture::new();
    for (transactional_id, timeout_ms, identity, told) in [
        (None, 0, (7, -1), 42),
        (None, 0, (-1, 7), 42),
        (Some(""), 60_000, (-1, -1), 42),
        (Some("t"), 0, (-1, -1), 50),
        (Some("t"), 900_001, (-1, -1), 50),
    ] {
        let request = message!(InitProducerIdRequest {
            transactional_id: transactional_id.map(Into::into),
            transaction_timeout_ms: timeout_ms,
            producer_id: identity.0,
            producer_epoch: identity.1,
        });
        let answer: InitProducerIdResponse = fixture.ask(5, request);
        let refused = (answer.error_code, answer.producer_id, answer.producer_epoch);
        assert_eq!(refused, (told, -1, -1));
    }
    for expected in 0..3 {
        let request = message!(InitProducerIdRequest {
            transactional_id: None,
            producer_id: -1,
            producer_epoch: -1,
        });
        let answer: InitProducerIdResponse = fixture.ask(5, request);
        let given = (answer.error_code, answer.producer_id, answer.producer_epoch);
        assert_eq!(given, (0, expected, 0));
    }
}

#[test]
fn no_client_waits_for_a_coordinator_that_will_not_come() {
    let fixture = Fixture::new();
    // What Java, librdkafka, kafkajs and franz-go take for a reason to try again.
    let retried = [
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotCoordinator,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::LeaderNotAvailable,
        ErrorCode::RequestTimedOut,
    ];
    // Before version 1 there is no other kind than groups, and those have coordinators.
    for version in 1..=6 {
        for key_type in 2..=3 {
            let mut request = message!(FindCoordinatorRequest { key_type: key_type });
            if version < 4 {
                request.key = "g".into();
            } else {
                request.coordinator_keys = vec!["g".into(), "h".into()];
            }
            let answer: FindCoordinatorResponse = fixture.ask(version, request);
            let told = if version < 4 {
                vec![(answer.error_code, answer.error_message, answer.node_id)]
            } else {
                let each = answer.coordinators.into_iter();
                each.map(|c| (c.error_code, c.error_message, c.node_id))
                    .collect()
            };
            assert_eq!(told.len(), if version < 4 { 1 } else { 2 });
            for (code, sentence, node) in told {
                assert_eq!((code, node), (42, -1));
                assert!(retried.iter().all(|retried| retried.code() != code));
                assert!(sentence.is_some(), "{version}");
            }
        }
    }
}

#[test]
fn eligible_leader_replicas_can_be_enabled_but_not_disabled() {
    let feature = "eligible.leader.replicas.version";
    let fixture = Fixture::new();
    assert_eq!(fixture.gateway.image.load().features.get(feature), Some(&1));
    assert_eq!(update(&fixture, 2, feature, 1).error_code, 0);
    let downgrade = message!(FeatureUpdateKey {
        feature: feature.into(),
        max_version_level: 0,
        upgrade_type: 2,
    });
    let request = message!(UpdateFeaturesRequest {
        feature_updates: vec![downgrade]
    });
    let response: UpdateFeaturesResponse = fixture.ask(2, request);
    let message = response.error_message.unwrap();
    assert!(message.ends_with("cannot be disabled."), "{message}");
}
