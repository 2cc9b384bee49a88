//! Pins the bytes that released brokers stored for every kind of metadata record. A change of a
//! field's type, position or meaning fails here.

use super::*;
use milena_metadata::ResourceKind;
use milena_metadata::mirrors::RegistryHold;
use milena_security::{AclOperation, AclPattern, Permission, QuotaName, ResourceType};
use milena_wire::model::mirror::{
    Failure, PartitionState, Promotion, Properties, Realignment, TopicMode,
};
use milena_wire::model::operations::{ClusterRebalanceState, Goal};
use milena_wire::model::{LeaderEpoch, ManifestId, Offset, Timestamp};

const TOPIC: Uuid = Uuid([1; 16]);
const DIRECTORY: Uuid = Uuid([2; 16]);

/// The records, in the order of their kinds.
#[expect(clippy::too_many_lines, reason = "a list")]
fn records() -> Vec<MetadataRecord> {
    let config = |kind, name: &str, key: &str, value: Option<&str>| MetadataRecord::Config {
        resource: ConfigResource {
            kind,
            name: name.to_owned(),
        },
        key: key.to_owned(),
        value: value.map(str::to_owned),
    };
    vec![
        MetadataRecord::Topic {
            name: "t".to_owned(),
            id: TOPIC,
        },
        MetadataRecord::RemoveTopic { id: TOPIC },
        MetadataRecord::Partition {
            topic_id: TOPIC,
            partition: 7,
            replicas: vec![BrokerId(1), BrokerId(2)],
            directories: vec![DIRECTORY, Uuid::ZERO],
            isr: vec![BrokerId(2)],
            leader: BrokerId(2),
            leader_epoch: 300,
            partition_epoch: 5,
        },
        MetadataRecord::PartitionChange {
            topic_id: TOPIC,
            partition: 7,
            isr: None,
            leader: Some(BrokerId::NONE),
            replicas: None,
        },
        MetadataRecord::PartitionChange {
            topic_id: TOPIC,
            partition: 7,
            isr: Some(vec![BrokerId(1)]),
            leader: None,
            replicas: Some((vec![BrokerId(1)], vec![DIRECTORY])),
        },
        config(ResourceKind::Topic, "t", "retention.ms", Some("9")),
        config(ResourceKind::Broker, "", "k", None),
        config(ResourceKind::Group, "g", "k", Some("")),
        config(ResourceKind::ClientMetrics, "m", "k", Some("v")),
        MetadataRecord::RegisterBroker {
            id: BrokerId(1),
            incarnation: Uuid([3; 16]),
            broker_epoch: 70_000,
            endpoints: vec![EndpointRecord {
                listener: "L".to_owned(),
                host: "h".to_owned(),
                port: 9092,
            }],
            rack: Some("r".to_owned()),
            directories: vec![DIRECTORY],
        },
        MetadataRecord::FenceBroker {
            id: BrokerId(1),
            fenced: true,
        },
        MetadataRecord::UnregisterBroker { id: BrokerId(1) },
        MetadataRecord::ProducerIds {
            next: 5_000_000_000,
        },
        MetadataRecord::FeatureLevel {
            name: "f".to_owned(),
            level: 29,
        },
        MetadataRecord::RaiseLeaderEpochs {
            broker: BrokerId(1),
        },
        MetadataRecord::BrokerDirectories {
            id: BrokerId(1),
            online: vec![DIRECTORY],
            cordoned: vec![],
        },
        MetadataRecord::AssignDirectory {
            broker: BrokerId(1),
            directory: DIRECTORY,
            partitions: vec![(TOPIC, vec![0, 1])],
        },
    ]
}

/// The records added after stored format 2, in the order of their kinds.
fn later_records() -> Vec<MetadataRecord> {
    [
        records_of_levels_1_and_2(),
        records_of_levels_3_and_4(),
        records_of_level_6(),
        records_of_level_7(),
    ]
    .concat()
}

fn records_of_levels_1_and_2() -> Vec<MetadataRecord> {
    vec![
        MetadataRecord::PartitionReassignment {
            topic_id: TOPIC,
            partition: 7,
            adding: vec![BrokerId(3)],
            removing: vec![BrokerId(1)],
        },
        MetadataRecord::EligibleLeaders {
            topic_id: TOPIC,
            partition: 7,
            eligible: vec![BrokerId(2)],
            last_known: vec![BrokerId(1), BrokerId(3)],
        },
        MetadataRecord::Acl {
            acl: acl(AclPattern::Literal("t".to_owned())),
        },
        MetadataRecord::RemoveAcl {
            acl: acl(AclPattern::Prefixed("t".to_owned())),
        },
        MetadataRecord::ScramCredential {
            user: "a".to_owned(),
            mechanism: ScramMechanism::Sha512,
            credential: ScramCredential {
                salt: vec![1],
                stored_key: vec![2],
                server_key: vec![3],
                iterations: 4096,
            },
        },
        MetadataRecord::RemoveScramCredential {
            user: "a".to_owned(),
            mechanism: ScramMechanism::Sha256,
        },
        MetadataRecord::ClientQuota {
            entity: QuotaEntity {
                user: Some(QuotaName::Named("a".to_owned())),
                client_id: Some(QuotaName::Default),
                ip: None,
            },
            key: "k".to_owned(),
            value: Some(QuotaValue(1.5)),
        },
        MetadataRecord::DelegationToken {
            token: DelegationToken {
                id: "i".to_owned(),
                owner: "o".to_owned(),
                requester: "r".to_owned(),
                renewers: vec!["n".to_owned()],
                issued_ms: 1,
                expires_ms: 2,
                ends_ms: 3,
            },
        },
        MetadataRecord::RemoveDelegationToken { id: "i".to_owned() },
        MetadataRecord::FencingReason {
            id: BrokerId(1),
            reason: FencingReason::Ended,
        },
    ]
}

fn records_of_levels_3_and_4() -> Vec<MetadataRecord> {
    vec![
        MetadataRecord::RemoteLog {
            topic_id: TOPIC,
            partition: 7,
            log: remote_log(),
        },
        MetadataRecord::RemoteDeletion {
            topic_id: TOPIC,
            is_pending: true,
        },
        MetadataRecord::BrokerMode {
            id: BrokerId(1),
            mode: BrokerMode::Decommissioned {
                directories: vec![TOPIC],
            },
        },
        MetadataRecord::Rebalance {
            rebalance: Box::new(rebalance()),
        },
        MetadataRecord::PartitionMove {
            topic_id: TOPIC,
            partition: 7,
            planned: Some(PlannedMove {
                from: vec![BrokerId(1)],
                to: vec![BrokerId(2)],
                bytes: 3,
                is_started: true,
            }),
        },
    ]
}

fn records_of_level_6() -> Vec<MetadataRecord> {
    let mut records = vec![
        MetadataRecord::Mirror {
            name: "m".to_owned(),
            mirror: Some(Box::new(Mirror {
                source_cluster_id: "c".to_owned(),
                properties: Properties([("k".to_owned(), "v".to_owned())].into()),
                rules: vec![(".".to_owned(), true)],
                promotions: vec!["p".to_owned()],
                moved_groups: ["g".to_owned()].into(),
                registry: RegistryHold::Held,
            })),
        },
        MetadataRecord::MirrorTopic {
            topic_id: TOPIC,
            topic: Some(MirrorTopic {
                mirror: "m".to_owned(),
                source_id: DIRECTORY,
                mode: TopicMode::Paused,
            }),
        },
        MetadataRecord::SkippedProducerIds { start: 1, end: 2 },
    ];
    let states = [
        PartitionState::Failed(Failure::Diverged {
            offset: Offset(1),
            log_end: Offset(2),
        }),
        PartitionState::Realigning(Realignment::TruncateTo(Offset(1))),
        PartitionState::Sealing {
            epoch: LeaderEpoch(1),
            source_end: Some(Offset(2)),
        },
        PartitionState::Promoted(Promotion {
            end: Offset(3),
            is_planned: true,
            source_end: Some((Offset(4), Timestamp(5))),
            aborted_count: 1,
            aborted: vec![(6, Offset(7))],
        }),
    ];
    records.extend(states.map(|state| MetadataRecord::MirrorPartition {
        topic_id: TOPIC,
        partition: 7,
        mirror: Some(Box::new(MirrorPartition {
            state,
            started: Timestamp(8),
        })),
    }));
    records
}

fn records_of_level_7() -> Vec<MetadataRecord> {
    vec![
        MetadataRecord::FirstCopy {
            topic_id: TOPIC,
            partition: 7,
            restarts: Some(1),
        },
        MetadataRecord::FirstOwnEpoch {
            topic_id: TOPIC,
            partition: 7,
            epoch: 2,
        },
        MetadataRecord::TransactionOutcomes {
            outcomes: vec![TransactionOutcome {
                id_checksum: 3,
                producer_id: 4,
                producer_epoch: 6,
                committed_epoch: Some(5),
            }],
        },
        MetadataRecord::RetainTopic {
            id: TOPIC,
            retention: Box::new(Retention {
                is_renamed: true,
                deleted_at: Timestamp(1),
                expires_at: Timestamp(2),
                read_acls: vec![acl(AclPattern::Literal("t".to_owned()))],
            }),
        },
        MetadataRecord::RestoredTopic {
            id: TOPIC,
            restoration: Restoration {
                former_name: "t".to_owned(),
                deleted_at: Timestamp(1),
                is_renamed: true,
            },
        },
        MetadataRecord::RestoredPartition {
            topic_id: TOPIC,
            partition: 7,
            restored: RestoredPartition {
                copy_epoch: LeaderEpoch(2),
                in_sync: Some(vec![BrokerId(3)]),
            },
        },
    ]
}

fn rebalance() -> ClusterRebalance {
    ClusterRebalance {
        id: 1,
        goal: Goal::Decommission {
            brokers: vec![BrokerId(2)],
            allow_fewer_racks: true,
        },
        state: ClusterRebalanceState::Cancelled,
        is_automatic: false,
        throttle: Some(3),
        moves: 4,
        moves_done: 5,
        moves_skipped: 6,
        bytes: 7,
        bytes_done: 8,
        balanced_brokers: vec![BrokerId(1)],
    }
}

fn remote_log() -> RemoteLog {
    RemoteLog {
        generation: 1,
        manifest: Some(ManifestId {
            leader_epoch: LeaderEpoch(2),
            sequence: 3,
            nonce: 4,
            checksum: 5,
        }),
        log_start: Offset(6),
        end: Offset(7),
        last_epoch: Some(LeaderEpoch(8)),
        size_bytes: 9,
        segments: 10,
        newest: Timestamp(11),
    }
}

fn acl(pattern: AclPattern) -> Acl {
    Acl {
        resource: ResourceType::Cluster,
        pattern,
        principal: "p".to_owned(),
        host: "h".to_owned(),
        operation: AclOperation::TwoPhaseCommit,
        permission: Permission::Deny,
    }
}

/// The kinds and stored fields of `later_records`.
const LATER: &[(u16, &str)] = &[
    (13, "010101010101010101010101010101010e01060102"),
    (14, "010101010101010101010101010101010e0104020206"),
    (15, "02000174017001680d00"),
    (16, "02010174017001680d00"),
    (17, "016101010101020103fb0020"),
    (18, "016100"),
    (19, "01000161010100016b01000000000000f83f"),
    (20, "0169016f017201016e020406"),
    (21, "0169"),
    (22, "0201"),
    (
        23,
        "010101010101010101010101010101010e0101040304050c0e0110090a16",
    ),
    (24, "0101010101010101010101010101010101"),
    (25, "02020101010101010101010101010101010101"),
    (26, "01020104010200010304050607080102"),
    (27, "010101010101010101010101010101010e01010201040301"),
    (28, "016d01016301016b017601012e0101017001016701"),
    (
        29,
        "0101010101010101010101010101010101016d0202020202020202020202020202020201",
    ),
    (31, "0204"),
    (30, "010101010101010101010101010101010e010101020410"),
    (30, "010101010101010101010101010101010e0102010210"),
    (30, "010101010101010101010101010101010e010302010410"),
    (
        30,
        "010101010101010101010101010101010e0104060101080a01010c0e10",
    ),
    (32, "010101010101010101010101010101010e0101"),
    (33, "010101010101010101010101010101010e04"),
    (34, "0103080c010a"),
    (
        35,
        "0101010101010101010101010101010102040102000174017001680d0001",
    ),
    (36, "0101010101010101010101010101010101740201"),
    (37, "010101010101010101010101010101010e04010106"),
];

/// The stored bytes of `records` in format 1, in hexadecimal.
const STORED: &[&str] = &[
    "00017401010101010101010101010101010101",
    "0101010101010101010101010101010101",
    "02010101010101010101010101010101010e020204020202020202020202020202020202020200000000000000000000000000000000010404fb58020a",
    "03010101010101010101010101010101010e00010100",
    "03010101010101010101010101010101010e010102000101020102020202020202020202020202020202",
    "040001740c726574656e74696f6e2e6d73010139",
    "040100016b00",
    "04020167016b0100",
    "0403016d016b010176",
    "050203030303030303030303030303030303fce022020001014c0168fb84230101720102020202020202020202020202020202",
    "060201",
    "0702",
    "08fd00e40b5402000000",
    "0901663a",
    "0a02",
    "0b02010202020202020202020202020202020200",
    "0c02020202020202020202020202020202020101010101010101010101010101010101020002",
];

fn bytes_of(digits: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits");
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[test]
fn every_later_kind_of_metadata_record_is_read_as_it_was_stored() {
    let records = later_records();
    assert_eq!(records.len(), LATER.len());
    for (expected, (kind, fields)) in records.iter().zip(LATER) {
        let stored = StoredRecord {
            kind: *kind,
            version: 0,
            fields: bytes_of(fields),
        };
        assert_eq!(stored.read().as_ref(), Ok(expected));
        assert_eq!(StoredRecord::write(expected), Ok(stored));
    }
}

#[test]
fn every_kind_of_metadata_record_is_read_as_it_was_stored() {
    let records = records();
    assert_eq!(records.len(), STORED.len());
    for (expected, stored) in records.iter().zip(STORED) {
        let bytes = bytes_of(stored);
        let first: FirstRecord = decode(&bytes).expect(stored);
        assert_eq!(&MetadataRecord::from(first), expected, "{stored}");
        // The current format has the same fields, preceded by the kind, a version and a length.
        let record = StoredRecord::write(expected).expect(stored);
        let kind = u16::from(bytes[0]);
        let fields = bytes[1..].to_vec();
        let version = 0;
        assert_eq!(
            record,
            StoredRecord {
                kind,
                version,
                fields
            }
        );
        assert_eq!(record.read().as_ref(), Ok(expected));
    }
}

#[test]
fn every_record_has_a_level_and_those_of_format_2_need_none() {
    let newer = [(0, 1, 4), (KINDS_OF_FORMAT_2, 0, 5)];
    for record in records().into_iter().chain(later_records()) {
        let record = StoredRecord::write(&record).expect("it is written");
        let level = record.level().expect("a line in LEVELS");
        let is_old = record.version == 0 && record.kind < KINDS_OF_FORMAT_2;
        assert_eq!(level == 0, is_old, "{record:?}");
    }
    assert_eq!(level_in(&newer, 0, 0), Some(0));
    assert_eq!(level_in(&newer, 0, 1), Some(4));
    assert_eq!(level_in(&newer, KINDS_OF_FORMAT_2, 0), Some(5));
    assert_eq!(level_in(&newer, KINDS_OF_FORMAT_2, 1), None);
}

#[test]
fn the_error_names_an_unknown_kind_and_version() {
    let mut record = StoredRecord::write(&records()[0]).expect("it is written");
    record.version = 1;
    let unknown = record.read().expect_err("it is unknown").to_string();
    assert!(unknown.contains("kind 0, version 1"), "{unknown}");
}
