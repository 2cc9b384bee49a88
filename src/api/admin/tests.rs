//! Tests of the node-level requests: log directories, quorum, features, producer ids and
//! unsupported coordinator types.

use std::sync::Arc;

use crate::gateway::{LogDirReplica, LogDirReport};
use crate::tests::fixture::Fixture;
use milena_metadata::controller::{GROUP_VERSION, METADATA_VERSION, RECORDS_VERSION};
use milena_quorum::raft::{QuorumDescription, QuorumReplica};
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

fn log_dirs(fixture: &Fixture, version: i16, requested: Option<&[(&str, &[i32])]>) -> String {
    let topics = requested.map(|requested| {
        requested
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
    let response: DescribeLogDirsResponse = fixture.request(version, request);
    response
        .results
        .iter()
        .map(|dir| {
            let replicas: Vec<String> = dir
                .topics
                .iter()
                .flat_map(|topic| {
                    topic.partitions.iter().map(|p| {
                        format!("{}-{}={}", topic.name, p.partition_index, p.partition_size)
                    })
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
        })
        .collect::<Vec<_>>()
        .join("; ")
}

#[test]
fn log_directories_are_described_with_the_requested_partitions() {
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
    for (requested, outcome) in [
        (None, "a-1=0 b-0=69 b-1=7"),
        (Some(&[("b", &[1, 5][..])][..]), "b-1=7"),
        (Some(&[("b", &[1][..]), ("b", &[0])]), "b-0=69 b-1=7"),
        (Some(&[("nosuch", &[0][..])]), ""),
        (Some(&[]), ""),
    ] {
        let outcome = format!("/data error 0 400/1000 [{outcome}]; {gone}");
        assert_eq!(log_dirs(&fixture, 5, requested), outcome);
    }
    for version in 1..=5 {
        let space = if version < 4 { "-1/-1" } else { "400/1000" };
        let outcome = format!("/data error 0 {space} [a-1=0 b-0=69 b-1=7]; {gone}");
        assert_eq!(log_dirs(&fixture, version, None), outcome);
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
    let response: DescribeQuorumResponse = fixture.request(version, request);
    let outcome = &response.topics[0].partitions[0];
    let voters = outcome.current_voters.iter().map(|voter| {
        let is_caught_up = voter.last_caught_up_timestamp >= 0;
        let id = voter.replica_id;
        let end = voter.log_end_offset;
        format!("{id}@{end} caught up {is_caught_up}")
    });
    format!(
        "error {} leader {} epoch {} high watermark {} {:?}",
        outcome.error_code,
        outcome.leader_id,
        outcome.leader_epoch,
        outcome.high_watermark,
        voters.collect::<Vec<_>>()
    )
}

#[test]
fn the_quorum_is_described_under_the_name_kafka_gives_its_log() {
    let fixture = Fixture::new();
    let unknown = "error 3 leader 0 epoch 0 high watermark 0 []";
    let no_leader = "error 5 leader 0 epoch 0 high watermark 0 []";
    assert_eq!(quorum(&fixture, 2, "__cluster_metadata", 0), no_leader);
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
        let outcome = format!("error 0 leader 1 epoch 3 high watermark 130 {voters}");
        assert_eq!(quorum(&fixture, version, "__cluster_metadata", 0), outcome);
        assert_eq!(quorum(&fixture, version, "__cluster_metadata", 1), unknown);
        assert_eq!(quorum(&fixture, version, "other", 0), unknown);
    }
}

fn update(fixture: &Fixture, version: i16, feature: &str, level: i16) -> UpdateFeaturesResponse {
    fixture.request(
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
fn unknown_features_cannot_be_finalized() {
    let fixture = Fixture::new();
    for version in 0..=2 {
        let response = update(&fixture, version, "no.such", 1);
        assert_eq!(response.error_code, 95);
        assert_eq!(
            response.error_message.as_deref(),
            Some(
                "The update failed for all features since the following feature had an error: Invalid update version 1 for feature no.such. Local controller 1 does not support this feature."
            )
        );
        assert!(response.results.is_empty());
        let response = update(&fixture, version, METADATA_VERSION, 33);
        assert_eq!((response.error_code, response.error_message), (0, None));
        assert_eq!(response.results.len(), usize::from(version < 2));
    }
}

#[test]
fn an_upgrade_to_a_release_skips_unsupported_features() {
    let fixture = Fixture::new();
    let release = [
        (METADATA_VERSION, 33),
        ("kraft.version", 1),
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
        let response: UpdateFeaturesResponse = fixture.request(2, request);
        response.error_code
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
            "share.version",
            "streams.version",
            "transaction.version"
        ]
    );
    assert_eq!(
        update(&release[1..]),
        95,
        "it is rejected without metadata.version"
    );
}

#[test]
fn the_quorum_keeps_its_one_voter() {
    let fixture = Fixture::new();
    let added: AddRaftVoterResponse = fixture.request(1, AddRaftVoterRequest::default());
    let removed: RemoveRaftVoterResponse = fixture.request(0, RemoveRaftVoterRequest::default());
    assert_eq!((added.error_code, removed.error_code), (35, 35));
    assert!(removed.error_message.is_some());
}

#[test]
fn another_broker_can_be_unregistered_but_this_one_cannot() {
    let fixture = Fixture::new();
    fixture.register(2, &[("PLAINTEXT", 9093)]);
    let unregister = |id: i32| {
        let request = message!(UnregisterBrokerRequest { broker_id: id });
        let response: UnregisterBrokerResponse = fixture.request(0, request);
        response.error_code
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
    let response = update(&fixture, 1, GROUP_VERSION, 2);
    assert_eq!(response.error_code, 95);
    assert!(
        response
            .error_message
            .unwrap()
            .ends_with("only supports versions 0-1")
    );
    assert_eq!(
        update(&fixture, 1, GROUP_VERSION, 0).error_code,
        95,
        "an upgrade goes up"
    );
    let response: UpdateFeaturesResponse = fixture.request(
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
    assert_eq!((response.error_code, level(&fixture)), (0, None));
    assert_eq!(update(&fixture, 1, GROUP_VERSION, 1).error_code, 0);
    assert_eq!(level(&fixture), Some(1));
}

#[test]
fn init_producer_id_rejects_invalid_ids_epochs_and_timeouts() {
    let fixture = Fixture::new();
    for (transactional_id, timeout_ms, identity, outcome) in [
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
        let response: InitProducerIdResponse = fixture.request(5, request);
        let refused = (
            response.error_code,
            response.producer_id,
            response.producer_epoch,
        );
        assert_eq!(refused, (outcome, -1, -1));
    }
    for expected in 0..3 {
        let request = message!(InitProducerIdRequest {
            transactional_id: None,
            producer_id: -1,
            producer_epoch: -1,
        });
        let response: InitProducerIdResponse = fixture.request(5, request);
        let given = (
            response.error_code,
            response.producer_id,
            response.producer_epoch,
        );
        assert_eq!(given, (0, expected, 0));
    }
}

#[test]
fn unsupported_coordinator_types_get_a_non_retriable_error() {
    let fixture = Fixture::new();
    // The errors that Java, librdkafka, kafkajs and franz-go retry.
    let retried = [
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotCoordinator,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::LeaderNotAvailable,
        ErrorCode::RequestTimedOut,
    ];
    // Version 0 has no key type and always means a group.
    for version in 1..=6 {
        for key_type in 2..=3 {
            let mut request = message!(FindCoordinatorRequest { key_type: key_type });
            if version < 4 {
                request.key = "g".into();
            } else {
                request.coordinator_keys = vec!["g".into(), "h".into()];
            }
            let response: FindCoordinatorResponse = fixture.request(version, request);
            let outcome = if version < 4 {
                vec![(
                    response.error_code,
                    response.error_message,
                    response.node_id,
                )]
            } else {
                response
                    .coordinators
                    .into_iter()
                    .map(|c| (c.error_code, c.error_message, c.node_id))
                    .collect()
            };
            assert_eq!(outcome.len(), if version < 4 { 1 } else { 2 });
            for (code, message, node) in outcome {
                assert_eq!((code, node), (42, -1));
                assert!(retried.iter().all(|retried| retried.code() != code));
                assert!(message.is_some(), "{version}");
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
    let response: UpdateFeaturesResponse = fixture.request(2, request);
    let message = response.error_message.unwrap();
    assert!(message.ends_with("cannot be disabled."), "{message}");
}
