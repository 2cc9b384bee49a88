//! Tests the commits of tiered partitions and the validation of their topic keys.

use super::*;
use crate::image::ConfigValues;
use milena_wire::model::{LeaderEpoch, ManifestId, Offset, RemoteLog, RemoteLogChange};

const TIERED: (&str, &str) = ("remote.storage.enable", "true");

fn with_store() -> Cluster {
    let cluster = Cluster::of(2);
    let key = "remote.log.storage.system.enable";
    let values = ConfigValues::from([(key.to_owned(), "true".to_owned())]);
    cluster
        .controller
        .config
        .tables
        .static_broker
        .replace(values);
    cluster
}

fn create(cluster: &mut Cluster, configs: &[(&str, &str)]) -> Result<CreatedTopic, Refusal> {
    let configs = configs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
    let topic = NewTopic {
        configs: configs.collect(),
        ..topic("t", 1, 2)
    };
    cluster.create(vec![topic]).remove(0)
}

fn alter(cluster: &mut Cluster, configs: &[(&str, &str)]) -> Result<(), Refusal> {
    let operations = configs.iter().map(|(key, value)| ConfigOperation {
        key: (*key).to_owned(),
        operation: Operation::Set,
        value: Some((*value).to_owned()),
    });
    let request = Request::AlterConfigs {
        resources: vec![(resource(ResourceKind::Topic, "t"), operations.collect())],
        replace: false,
        validate_only: false,
    };
    match cluster.submit(request) {
        Reply::AlterConfigs(mut results) => results.remove(0),
        other => panic!("unexpected {other:?}"),
    }
}

fn set_level(cluster: &mut Cluster, level: i16) -> Reply {
    cluster.submit(Request::UpdateFeatures {
        updates: vec![FeatureUpdate {
            feature: RECORDS_VERSION.to_owned(),
            level,
            upgrade_type: UpgradeType::SafeDowngrade,
        }],
        validate_only: false,
    })
}

/// Returns the current leader's request to advance the log start offset.
fn advance(cluster: &Cluster, offset: i64) -> RemoteLogUpdate {
    let topic = cluster.image().topic("t").unwrap();
    RemoteLogUpdate {
        topic_id: topic.id,
        partition: 0,
        leader: topic.partitions[0].leader,
        leader_epoch: topic.partitions[0].leader_epoch,
        generation: 0,
        change: RemoteLogChange::AdvanceStart(Offset(offset)),
    }
}

fn is_accepted(cluster: &mut Cluster, update: RemoteLogUpdate) -> bool {
    cluster.submit(Request::AlterRemoteLog(update)) == Reply::AlterRemoteLog(Ok(()))
}

fn remote(cluster: &Cluster) -> RemoteLog {
    *cluster.image().topic("t").unwrap().partitions[0]
        .remote()
        .unwrap()
}

#[test]
fn only_the_current_leader_commits() {
    let mut cluster = with_store();
    create(&mut cluster, &[TIERED]).unwrap();
    let first = advance(&cluster, 10);
    assert!(is_accepted(&mut cluster, first));
    let deposed = advance(&cluster, 20);
    cluster.submit(Request::EndBroker {
        broker: first.leader,
    });
    let current = advance(&cluster, 20);
    let stale_epoch = RemoteLogUpdate {
        leader_epoch: LeaderEpoch(current.leader_epoch.0 - 1),
        ..current
    };
    assert!(!is_accepted(&mut cluster, deposed) && !is_accepted(&mut cluster, stale_epoch));
    assert_eq!(remote(&cluster).log_start, Offset(10));
    assert!(is_accepted(&mut cluster, current));
    assert_eq!(remote(&cluster).log_start, Offset(20));
    assert_eq!(
        Image::of_records(&cluster.image().to_records()),
        *cluster.image()
    );
}

#[test]
fn a_manifest_from_after_a_quorum_recovery_raises_the_leader_epoch_beyond_its_own() {
    let mut cluster = with_store();
    create(&mut cluster, &[TIERED]).unwrap();
    let before = cluster.image().topic("t").unwrap().partitions[0].clone();
    let next = ManifestId {
        leader_epoch: LeaderEpoch(100_001),
        sequence: 1,
        nonce: 0,
        checksum: 0,
    };
    let update = RemoteLogUpdate {
        change: RemoteLogChange::Manifest {
            previous: None,
            next,
            size_bytes: 0,
            segments: 0,
            copied: None,
        },
        ..advance(&cluster, 0)
    };
    assert!(is_accepted(&mut cluster, update));
    let after = cluster.image().topic("t").unwrap().partitions[0].clone();
    assert_eq!(after.leader_epoch, LeaderEpoch(110_001));
    assert_eq!(after.partition_epoch, before.partition_epoch + 1);
    assert_eq!((after.leader, after.isr), (before.leader, before.isr));
    assert_eq!(remote(&cluster).manifest, Some(next));
}

#[test]
fn invalid_tiering_configurations_are_rejected() {
    let refusal = |cluster: &mut Cluster, configs: &[(&str, &str)]| match create(
        cluster,
        &[&[TIERED], configs].concat(),
    ) {
        Err(Refusal::InvalidConfig(message)) => message,
        other => panic!("{configs:?}: {other:?}"),
    };
    assert!(refusal(&mut Cluster::of(2), &[]).contains("remote.log.storage.system.enable"));
    let mut cluster = with_store();
    let cases: [(&[(&str, &str)], &str); 5] = [
        (&[("cleanup.policy", "compact,delete")], "cleanup.policy"),
        (
            &[("retention.ms", "5"), ("local.retention.ms", "6")],
            "local.retention.ms",
        ),
        (&[("local.retention.ms", "-1")], "local.retention.ms"),
        (
            &[("retention.bytes", "5"), ("local.retention.bytes", "6")],
            "local.retention.bytes",
        ),
        (
            &[
                ("remote.log.copy.disable", "true"),
                ("local.retention.ms", "6"),
            ],
            "remote.log.copy.disable",
        ),
    ];
    for (configs, key) in cases {
        assert!(refusal(&mut cluster, configs).contains(key), "{configs:?}");
    }
    assert_eq!(set_level(&mut cluster, 2), Reply::UpdateFeatures(Ok(())));
    assert!(refusal(&mut cluster, &[]).contains(RECORDS_VERSION));
}

#[test]
fn disabling_needs_consent_and_fences_changes_in_flight() {
    let mut cluster = with_store();
    create(&mut cluster, &[TIERED]).unwrap();
    let update = advance(&cluster, 10);
    assert!(is_accepted(&mut cluster, update));
    let disable = ("remote.storage.enable", "false");
    assert!(matches!(
        alter(&mut cluster, &[disable]),
        Err(Refusal::InvalidConfig(_))
    ));
    alter(
        &mut cluster,
        &[disable, ("remote.log.delete.on.disable", "true")],
    )
    .unwrap();
    assert_eq!(
        (remote(&cluster).generation, remote(&cluster).log_start),
        (1, Offset(0))
    );
    let next_generation = RemoteLogUpdate {
        generation: 1,
        ..update
    };
    assert!(!is_accepted(&mut cluster, next_generation));
    alter(&mut cluster, &[TIERED]).unwrap();
    assert!(!is_accepted(&mut cluster, update) && is_accepted(&mut cluster, next_generation));
}

#[test]
fn a_deleted_topic_is_listed_and_holds_the_feature_level_until_its_objects_are_gone() {
    let mut cluster = with_store();
    let topic_id = create(&mut cluster, &[TIERED]).unwrap().id;
    let refuses_downgrade =
        |cluster: &mut Cluster| matches!(set_level(cluster, 2), Reply::UpdateFeatures(Err(_)));
    assert!(refuses_downgrade(&mut cluster));
    let topics = vec![TopicRef::Id(topic_id)];
    cluster.submit(Request::DeleteTopics { topics });
    let snapshot = Image::of_records(&cluster.image().to_records());
    assert!(snapshot.remote_deletions.contains(&topic_id));
    assert!(refuses_downgrade(&mut cluster));
    cluster.submit(Request::FinishRemoteDeletion { topic_id });
    assert!(!refuses_downgrade(&mut cluster));
}

#[test]
fn a_deleted_topic_that_was_once_compacted_is_listed() {
    let mut cluster = with_store();
    let compacted = [("cleanup.policy", "compact")];
    let topic_id = create(&mut cluster, &compacted).unwrap().id;
    alter(&mut cluster, &[("cleanup.policy", "delete")]).unwrap();
    let topics = vec![TopicRef::Id(topic_id)];
    cluster.submit(Request::DeleteTopics { topics });
    assert!(cluster.image().remote_deletions.contains(&topic_id));
}
