//! What ApiVersions tells, against answers of a live Kafka 4.4.0.

use super::*;
use crate::testing_tests::Fixture;
use milena_metadata::controller::{
    FeatureUpdate, METADATA_VERSION, METADATA_VERSION_MAX, Request, UpgradeType,
};
use milena_net::Reply;

fn introduce(name: &str, version: &str) -> ApiVersionsRequest {
    message!(ApiVersionsRequest {
        client_software_name: name.into(),
        client_software_version: version.into(),
    })
}

#[test]
fn an_unknown_version_is_answered_in_version_0_with_error_35_and_its_own_range() {
    for version in [6i16, 9, -1, i16::MAX] {
        let mut frame = vec![0x00, 0x12];
        frame.extend(version.to_be_bytes());
        frame.extend([0, 0, 0, 7, 0, 3, b'a', b's', b'k', 0]);
        let Reply::Respond(response) = Fixture::new().send(frame.into()) else {
            panic!("closed");
        };
        assert_eq!(
            response.read_to_bytes().unwrap(),
            [
                0, 0, 0, 16, 0, 0, 0, 7, 0x00, 0x23, 0, 0, 0, 1, 0x00, 0x12, 0, 0, 0, 5
            ],
            "{version}"
        );
    }
}

#[test]
fn every_version_lists_the_table_and_only_what_it_can_carry() {
    let fixture = Fixture::new();
    fixture.controller.plan(Request::UpdateFeatures {
        updates: vec![FeatureUpdate {
            feature: METADATA_VERSION.to_owned(),
            level: METADATA_VERSION_MAX,
            upgrade_type: UpgradeType::Upgrade,
        }],
        validate_only: false,
    });
    for version in 0..=5 {
        let request = match version {
            0..=2 => ApiVersionsRequest::default(),
            _ => introduce("librdkafka", "2.15.0-rc1"),
        };
        let answer: ApiVersionsResponse = fixture.ask(version, request);
        let told = answer.api_keys.iter();
        let told: Vec<_> = told
            .map(|row| (row.api_key, row.min_version, row.max_version))
            .collect();
        let table = table::API_TABLE.iter();
        let mut table: Vec<_> = table.map(|row| (row.key, row.min, row.max)).collect();
        table[0] = (0, 0, 13); // Produce, as Kafka tells it
        assert_eq!((answer.error_code, told), (0, table), "{version}");
        let supported: Vec<_> = answer
            .supported_features
            .iter()
            .map(|feature| (&*feature.name, feature.min_version, feature.max_version))
            .collect();
        let finalized: Vec<_> = answer
            .finalized_features
            .iter()
            .map(|f| (&*f.name, f.min_version_level, f.max_version_level))
            .collect();
        if version < 3 {
            assert!(supported.is_empty() && finalized.is_empty());
        } else {
            // Clients of version 3 cannot read a feature whose lowest level is 0.
            let all = [
                ("eligible.leader.replicas.version", 0, 1),
                ("group.version", 0, 1),
                ("metadata.version", 7, 33),
                ("milena.metadata.version", 1, 2),
                ("transaction.version", 0, 2),
            ];
            let readable = all.iter().filter(|(_, min, _)| version >= 4 || *min > 0);
            assert_eq!(supported, readable.copied().collect::<Vec<_>>());
            assert_eq!(
                finalized,
                [
                    ("eligible.leader.replicas.version", 1, 1),
                    ("group.version", 1, 1),
                    ("metadata.version", 33, 33),
                    ("milena.metadata.version", 2, 2),
                    ("transaction.version", 2, 2)
                ]
            );
            let epoch = i64::try_from(fixture.gateway.image.load().version).unwrap();
            assert_eq!(answer.finalized_features_epoch, epoch);
            assert!(!answer.zk_migration_ready);
        }
    }
}

#[test]
fn a_client_that_misnames_itself_is_refused_and_learns_nothing() {
    let fixture = Fixture::new();
    for (name, version) in [
        ("-bad name-", "1"),
        ("", ""),
        ("ask", ""),
        ("ask", "1."),
        (".ask", "1"),
        ("käse", "1"),
    ] {
        let answer: ApiVersionsResponse = fixture.ask(3, introduce(name, version));
        assert_eq!(
            (answer.error_code, answer.api_keys.len()),
            (42, 0),
            "{name}"
        );
        assert_eq!(answer.finalized_features_epoch, -1);
        assert_eq!(fixture.connection.software(), None);
    }
}

#[test]
fn how_a_client_calls_itself_is_remembered_for_its_connection() {
    let fixture = Fixture::new();
    let _: ApiVersionsResponse = fixture.ask(4, introduce("apache-kafka-java", "4.4.0"));
    let software = fixture.connection.software().unwrap();
    assert_eq!(&*software.name, "apache-kafka-java");
    assert_eq!(&*software.version, "4.4.0");
}

#[test]
fn a_client_that_looks_for_another_cluster_or_node_is_sent_back_to_its_bootstrap_servers() {
    let fixture = Fixture::new();
    let intending = |cluster: Option<&str>, node: i32| {
        let mut request = introduce("apache-kafka-java", "4.4.0");
        request.cluster_id = cluster.map(Into::into);
        request.node_id = node;
        let answer: ApiVersionsResponse = fixture.ask(5, request);
        (answer.error_code, answer.api_keys.is_empty())
    };
    assert_eq!(intending(None, -1), (0, false));
    assert_eq!(intending(Some("cluster"), 1), (0, false));
    for (cluster, node) in [("cluster", 2), ("other", 1), ("", 1)] {
        assert_eq!(
            intending(Some(cluster), node),
            (129, true),
            "{cluster} {node}"
        );
    }
    for (cluster, node) in [
        (Some("cluster"), -1),
        (Some("other"), -1),
        (None, 1),
        (None, -2),
    ] {
        assert_eq!(intending(cluster, node), (42, true), "{cluster:?} {node}");
    }
}
