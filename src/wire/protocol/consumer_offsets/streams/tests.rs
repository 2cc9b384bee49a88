//! Compares the records with the bytes that Kafka 4.4's generated classes write for them.

use super::*;
use crate::model::Timestamp;
use crate::protocol::consumer_offsets::{Decoder, GroupRecord};

fn task(role: Role, subtopology: &str, partition: i32) -> Task {
    Task {
        role,
        subtopology: subtopology.into(),
        partition,
    }
}

fn pairs() -> Pairs {
    Pairs::from([("k".into(), "v".into())])
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| char::from_digit(digit.into(), 16).unwrap())
        .collect()
}

#[track_caller]
fn assert_encoding(entry: Entry, key: &str, value: &str) {
    let group = "g".into();
    let record = GroupRecord::from(StreamsRecord { group, entry });
    let encoded = record.encode().unwrap();
    let bytes = encoded.value.unwrap();
    assert_eq!(hex(&encoded.key), key);
    assert_eq!(hex(&bytes), value);
    let decode = |value| Decoder::default().decode_any(&encoded.key, value);
    assert_eq!(decode(Some(&bytes)), Ok(Some(record)));
    assert!(decode(None).unwrap().unwrap().is_tombstone());
    for length in 0..bytes.len() {
        assert!(decode(Some(&bytes[..length])).is_err(), "{length} bytes");
    }
}

#[test]
fn the_epochs_are_in_kafkas_schema() {
    let group = GroupValue {
        epoch: 7,
        metadata_hash: -2,
        validated_topology_epoch: 3,
        assignment_configs: pairs(),
    };
    assert_encoding(
        Entry::Group(Some(group)),
        "0011000167",
        "000000000007fffffffffffffffe02000400000003010602026b027600",
    );
    let target = TargetEpochValue {
        epoch: 7,
        computed: Timestamp(5),
    };
    assert_encoding(
        Entry::TargetEpoch(Some(target)),
        "0014000167",
        "0000000000070100080000000000000005",
    );
}

#[test]
fn a_member_is_in_kafkas_schema() {
    let member = MemberValue {
        instance_id: Some("i".into()),
        rack_id: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        rebalance_timeout_ms: 9,
        topology_epoch: 3,
        process_id: "p".into(),
        endpoint: Some(Endpoint {
            host: "e".into(),
            port: 65_000,
        }),
        client_tags: pairs(),
    };
    assert_encoding(
        Entry::Member("m".into(), Some(Arc::new(member))),
        "001300016700016d",
        "00000269000263032f6800000009000000030270010265fde80002026b02760000",
    );
}

#[test]
fn assignments_are_in_kafkas_schema() {
    let assigned = TaskEpochs::from([
        (task(Role::Active, "0", 1), 4),
        (task(Role::Active, "0", 2), 5),
        (task(Role::Standby, "1", 0), 0),
    ]);
    let target = Arc::new(assigned.keys().cloned().collect());
    assert_encoding(
        Entry::TargetMember("m".into(), Some(target)),
        "001500016700016d",
        "0000020230030000000100000002000202310200000000000100",
    );
    let current = CurrentValue {
        epoch: 7,
        previous_epoch: 6,
        state: MemberState::UnrevokedPartitions,
        assigned,
        pending_revocation: TaskEpochs::from([(task(Role::Active, "1", 3), 2)]),
    };
    assert_encoding(
        Entry::CurrentMember("m".into(), Some(Arc::new(current))),
        "001600016700016d",
        "00000000000700000006020202300300000001000000020100090300000004000000050202310200000000000102023102000000030100050200000002010100",
    );
}

#[test]
fn a_topology_is_in_kafkas_schema() {
    let subtopology = Subtopology {
        id: "0".into(),
        sources: vec!["s".into()],
        changelogs: vec![InternalTopic {
            name: "c".into(),
            partitions: 0,
            replication_factor: 2,
            configs: pairs(),
        }],
        repartition_sinks: vec!["o".into()],
        repartition_sources: vec![InternalTopic {
            name: "r".into(),
            partitions: 4,
            ..InternalTopic::default()
        }],
        copartition_groups: vec![CopartitionGroup {
            sources: vec![0],
            repartition_sources: vec![0],
        }],
    };
    let topology = Topology::new(3, vec![subtopology]);
    assert_encoding(
        Entry::Topology(Some(Arc::new(topology))),
        "0017000167",
        "0000000000030202300202730102026300000000000202026b0276000002026f02027200000004000001000202000001020000000000",
    );
}
