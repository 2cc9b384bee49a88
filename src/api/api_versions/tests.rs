//! Tests of ApiVersions. The expected responses were recorded from Kafka 4.4.0.

use super::*;
use crate::tests::fixture::Fixture;
use milena_metadata::controller::{
    FeatureUpdate, METADATA_VERSION, METADATA_VERSION_MAX, Request, UpgradeType,
};
use milena_net::Reply;

fn with_software(name: &str, version: &str) -> ApiVersionsRequest {
    message!(ApiVersionsRequest {
        client_software_name: name.into(),
        client_software_version: version.into(),
    })
}

#[test]
fn an_unsupported_version_gets_a_version_0_response_with_the_supported_range() {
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
fn every_version_lists_the_table_and_the_features_it_can_represent() {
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
            _ => with_software("librdkafka", "2.15.0-rc1"),
        };
        let response: ApiVersionsResponse = fixture.request(version, request);
        let advertised: Vec<_> = response
            .api_keys
            .iter()
            .map(|row| (row.api_key, row.min_version, row.max_version))
            .collect();
        let mut table: Vec<_> = table::API_TABLE
            .iter()
            .map(|row| (row.key, row.min, row.max))
            .collect();
        table[0] = (0, 0, 13); // Produce, as Kafka advertises it
        assert_eq!((response.error_code, advertised), (0, table), "{version}");
        let supported: Vec<_> = response
            .supported_features
            .iter()
            .map(|feature| (&*feature.name, feature.min_version, feature.max_version))
            .collect();
        let finalized: Vec<_> = response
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
                ("milena.metadata.version", 1, 7),
                ("share.version", 0, 2),
                ("streams.version", 0, 1),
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
                    ("milena.metadata.version", 7, 7),
                    ("share.version", 2, 2),
                    ("streams.version", 1, 1),
                    ("transaction.version", 2, 2)
                ]
            );
            let epoch = i64::try_from(fixture.gateway.image.load().version).unwrap();
            assert_eq!(response.finalized_features_epoch, epoch);
            assert!(!response.zk_migration_ready);
        }
    }
}

#[test]
fn an_invalid_software_name_or_version_is_rejected() {
    let fixture = Fixture::new();
    for (name, version) in [
        ("-bad name-", "1"),
        ("", ""),
        ("ask", ""),
        ("ask", "1."),
        (".ask", "1"),
        ("käse", "1"),
    ] {
        let response: ApiVersionsResponse = fixture.request(3, with_software(name, version));
        assert_eq!(
            (response.error_code, response.api_keys.len()),
            (42, 0),
            "{name}"
        );
        assert_eq!(response.finalized_features_epoch, -1);
        assert_eq!(fixture.connection.software(), None);
    }
}

#[test]
fn the_client_software_is_recorded_on_the_connection() {
    let fixture = Fixture::new();
    let _: ApiVersionsResponse = fixture.request(4, with_software("apache-kafka-java", "4.4.0"));
    let software = fixture.connection.software().unwrap();
    assert_eq!(&*software.name, "apache-kafka-java");
    assert_eq!(&*software.version, "4.4.0");
}

#[test]
fn a_client_that_expects_another_cluster_or_node_must_rebootstrap() {
    let fixture = Fixture::new();
    let intending = |cluster: Option<&str>, node: i32| {
        let mut request = with_software("apache-kafka-java", "4.4.0");
        request.cluster_id = cluster.map(Into::into);
        request.node_id = node;
        let response: ApiVersionsResponse = fixture.request(5, request);
        (response.error_code, response.api_keys.is_empty())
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
