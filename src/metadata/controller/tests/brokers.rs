use super::*;
use crate::image::PartitionImage;
use milena_wire::model::LeaderEpoch;

fn partition<'a>(cluster: &'a Cluster, topic: &str) -> &'a PartitionImage {
    let topic = cluster.image().topic(topic).expect("it exists");
    &topic.partitions[0]
}

fn assigned_topic(name: &str, replicas: &[i32], unclean: bool) -> NewTopic {
    let key = "unclean.leader.election.enable".to_owned();
    NewTopic {
        assignments: vec![(0, ids(replicas))],
        configs: vec![(key, Some(unclean.to_string()))],
        ..topic(name, -1, -1)
    }
}

fn fence(broker: i32, fenced: bool) -> Request {
    Request::FenceBroker {
        broker: BrokerId(broker),
        fenced,
    }
}

/// Formats the leader, leader epoch and ISR.
fn describe(partition: &PartitionImage) -> String {
    let isr: Vec<String> = partition.isr.iter().map(BrokerId::to_string).collect();
    format!(
        "{}@{} [{}]",
        partition.leader,
        partition.leader_epoch,
        isr.join(",")
    )
}

#[test]
fn each_incarnation_gets_a_higher_epoch_and_the_first_finalizes_features() {
    let mut cluster = Cluster::of(0);
    assert_eq!(
        cluster.submit(register(1, 1, false)),
        Reply::RegisterBroker(Ok(1))
    );
    assert_eq!(cluster.image().features.get(METADATA_VERSION), Some(&33));
    assert_eq!(cluster.image().features.get("group.version"), Some(&1));
    assert_eq!(cluster.image().features.get(RECORDS_VERSION), Some(&7));
    assert_eq!(
        cluster.image().features.len(),
        7,
        "unsupported features are not finalized"
    );
    assert_eq!(
        cluster.submit(register(1, 2, false)),
        Reply::RegisterBroker(Ok(2))
    );
    assert_eq!(
        cluster.submit(register(1, 2, false)),
        Reply::RegisterBroker(Ok(2))
    );
}

#[test]
fn only_a_single_node_enables_the_new_group_types_and_only_once() {
    use crate::controller::{SHARE_VERSION, STREAMS_VERSION, share_level, streams_level};

    let level = |name: &str, level| MetadataRecord::FeatureLevel {
        name: name.to_owned(),
        level,
    };
    for (brokers, expected) in [(1, (2, 1)), (3, (0, 0))] {
        let mut cluster = Cluster::of(brokers);
        cluster.commit(&[
            level(RECORDS_VERSION, 3),
            level(SHARE_VERSION, 0),
            level(STREAMS_VERSION, 0),
        ]);
        cluster.submit(register(1, 2, false));
        let image = cluster.image();
        assert_eq!((share_level(image), streams_level(image)), expected);
        cluster.commit(&[level(SHARE_VERSION, 0)]);
        cluster.submit(register(1, 3, false));
        assert_eq!(
            share_level(cluster.image()),
            0,
            "a disabled feature stays disabled"
        );
    }
}

#[test]
fn every_start_gives_each_partition_a_new_leader_epoch() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("t", 3, 1));
    cluster.submit(register(1, 2, false));
    assert_eq!(describe(partition(&cluster, "t")), "1@1 [1]");
    cluster.submit(register(1, 2, false));
    assert_eq!(describe(partition(&cluster, "t")), "1@1 [1]", "a repeat");
    let before = cluster.log.len();
    cluster.submit(register(1, 3, true));
    assert_eq!(
        cluster.log.len() - before,
        2,
        "one record for all partitions"
    );
    let epochs = &cluster.image().topic("t").expect("it exists").partitions;
    assert!(
        epochs
            .iter()
            .all(|p| (p.leader_epoch.0, p.partition_epoch) == (2, 2))
    );
}

#[test]
fn an_unclean_start_moves_leadership_to_other_isr_members() {
    let mut cluster = Cluster::of(2);
    cluster.topic(assigned_topic("both", &[1, 2], false));
    cluster.topic(assigned_topic("sole", &[1], false));
    cluster.submit(register(1, 2, true));
    assert_eq!(describe(partition(&cluster, "both")), "2@1 [2]");
    assert_eq!(describe(partition(&cluster, "sole")), "1@1 [1]");
}

#[test]
fn a_stale_epoch_on_disk_counts_as_an_unclean_shutdown() {
    let mut cluster = Cluster::of(2);
    cluster.topic(assigned_topic("both", &[1, 2], false));
    let registration_request = |run, last_epoch| match register(1, run, false) {
        Request::RegisterBroker(registration) => Request::RegisterBroker(BrokerRegistration {
            last_epoch: Some(last_epoch),
            ..registration
        }),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        cluster.submit(registration_request(2, 1)),
        Reply::RegisterBroker(Ok(3))
    );
    assert_eq!(describe(partition(&cluster, "both")), "1@1 [1,2]");
    assert_eq!(
        cluster.submit(registration_request(3, 1)),
        Reply::RegisterBroker(Ok(4))
    );
    assert_eq!(describe(partition(&cluster, "both")), "2@2 [2]");
}

#[test]
fn the_epoch_of_an_unregistered_broker_is_not_reused() {
    let mut cluster = Cluster::of(1);
    cluster.controller.handle_replayed(7);
    let registered = |epoch| Reply::RegisterBroker(Ok(epoch));
    assert_eq!(cluster.submit(register(2, 1, false)), registered(8));
    cluster.submit(Request::UnregisterBroker {
        broker: BrokerId(2),
    });
    cluster.controller.handle_replayed(9);
    assert_eq!(cluster.submit(register(2, 2, false)), registered(10));
}

#[test]
fn a_fenced_broker_leads_nothing_until_it_is_unfenced() {
    let mut cluster = Cluster::of(2);
    cluster.topic(assigned_topic("both", &[1, 2], false));
    cluster.topic(assigned_topic("sole", &[1], false));
    cluster.submit(fence(1, true));
    assert_eq!(describe(partition(&cluster, "both")), "2@1 [2]");
    assert_eq!(describe(partition(&cluster, "sole")), "-1@1 [1]");
    cluster.submit(fence(1, false));
    assert_eq!(describe(partition(&cluster, "both")), "2@1 [2]");
    assert_eq!(describe(partition(&cluster, "sole")), "1@2 [1]");
}

#[test]
fn a_cluster_broker_is_fenced_until_it_catches_up_and_on_shutdown() {
    let mut cluster = Cluster::of(2);
    cluster.topic(assigned_topic("both", &[1, 2], false));
    let registration_request = || match register(1, 2, false) {
        Request::RegisterBroker(registration) => Request::RegisterBroker(BrokerRegistration {
            fenced: true,
            ..registration
        }),
        other => panic!("{other:?}"),
    };
    let in_use = "node.id=1 is in use by another broker; configure a unique node.id".to_owned();
    assert_eq!(
        cluster.submit(registration_request()),
        Reply::RegisterBroker(Err(Refusal::DuplicateBrokerRegistration(in_use)))
    );
    cluster.submit(fence(1, true));
    assert_eq!(
        cluster.submit(registration_request()),
        Reply::RegisterBroker(Ok(3))
    );
    let heartbeat = |broker_epoch, wants_to_stop| {
        Request::Heartbeat(Heartbeat {
            broker: BrokerId(1),
            broker_epoch,
            published: 0,
            wants_to_stop,
        })
    };
    let is_fenced = |cluster: &Cluster| cluster.image().brokers[&BrokerId(1)].fenced;
    assert!(is_fenced(&cluster));
    let stale = cluster.submit(heartbeat(1, false));
    assert!(matches!(
        stale,
        Reply::Heartbeat(Err(Refusal::StaleBrokerEpoch(_)))
    ));
    assert_eq!(
        cluster.submit(heartbeat(3, false)),
        Reply::Heartbeat(Ok(()))
    );
    assert!(!is_fenced(&cluster));
    // The same incarnation registers again and keeps its state.
    assert_eq!(
        cluster.submit(registration_request()),
        Reply::RegisterBroker(Ok(3))
    );
    assert!(!is_fenced(&cluster));
    cluster.submit(fence(2, true));
    assert_eq!(describe(partition(&cluster, "both")), "-1@2 [2]");
    cluster.submit(fence(2, false));
    cluster.submit(heartbeat(3, true));
    assert!(is_fenced(&cluster));
    assert_eq!(describe(partition(&cluster, "both")), "2@3 [2]");
}

#[test]
fn unclean_elections_need_the_topic_setting() {
    let mut cluster = Cluster::of(2);
    for (name, unclean) in [("clean", false), ("unclean", true)] {
        cluster.topic(assigned_topic(name, &[1, 2], unclean));
    }
    cluster.submit(fence(2, true));
    cluster.submit(fence(1, true));
    assert_eq!(describe(partition(&cluster, "clean")), "-1@1 [1]");
    cluster.submit(fence(2, false));
    super::unclean_recovery::report(&mut cluster, 2, Some((0, 10)));
    assert_eq!(describe(partition(&cluster, "clean")), "-1@1 [1]");
    assert_eq!(describe(partition(&cluster, "unclean")), "2@2 [2]");
}

#[test]
fn an_unregistered_broker_loses_its_leaderships() {
    let mut cluster = Cluster::of(2);
    cluster.topic(assigned_topic("both", &[1, 2], false));
    let leave = || Request::UnregisterBroker {
        broker: BrokerId(1),
    };
    assert_eq!(cluster.submit(leave()), Reply::UnregisterBroker(Ok(())));
    assert_eq!(describe(partition(&cluster, "both")), "2@1 [2]");
    let gone = "Broker ID 1 is not currently registered".to_owned();
    assert_eq!(
        cluster.submit(leave()),
        Reply::UnregisterBroker(Err(Refusal::BrokerIdNotRegistered(gone)))
    );
}

#[test]
fn no_producer_id_is_allocated_twice() {
    let mut cluster = Cluster::of(1);
    let submit = |length| Request::AllocateProducerIds {
        broker: BrokerId(1),
        length,
    };
    let block = |first, length| Reply::AllocateProducerIds(Ok(ProducerIdBlock { first, length }));
    assert_eq!(cluster.plan(submit(1000)).reply, block(0, 1000));
    assert_eq!(cluster.plan(submit(1000)).reply, block(1000, 1000));
    let refused = cluster.plan(submit(0)).reply;
    assert!(matches!(
        refused,
        Reply::AllocateProducerIds(Err(Refusal::InvalidRequest(_)))
    ));
}

#[test]
fn feature_updates_are_validated_as_in_kafka() {
    let mut cluster = Cluster::of(1);
    let mut update = |feature: &str, level, upgrade_type| {
        let update = FeatureUpdate {
            feature: feature.to_owned(),
            level,
            upgrade_type,
        };
        match cluster.submit(Request::UpdateFeatures {
            updates: vec![update],
            validate_only: false,
        }) {
            Reply::UpdateFeatures(result) => result.map_err(|refusal| refusal.to_string()),
            other => panic!("not a reply to UpdateFeatures: {other:?}"),
        }
    };
    use UpgradeType::{SafeDowngrade, Unknown, Upgrade};
    let all = "The update failed for all features since the following feature had an error: ";
    let invalid = |level: i16, feature: &str, why: &str| {
        Err(format!(
            "{all}Invalid update version {level} for feature {feature}. {why}"
        ))
    };
    assert_eq!(update("metadata.version", 33, Upgrade), Ok(()));
    assert_eq!(
        update("no.such", 1, Upgrade),
        invalid(
            1,
            "no.such",
            "Local controller 1 does not support this feature."
        )
    );
    for level in [1, 99, 0] {
        assert_eq!(
            update("metadata.version", level, Upgrade),
            invalid(
                level,
                "metadata.version",
                "Local controller 1 only supports versions 7-33"
            )
        );
    }
    assert_eq!(
        update("metadata.version", 33, Unknown),
        invalid(
            33,
            "metadata.version",
            "The controller does not support the given upgrade type."
        )
    );
    assert!(update("metadata.version", 32, Upgrade).is_err());
    assert_eq!(
        update("metadata.version", 32, SafeDowngrade),
        Err(format!(
            "{all}Unsupported metadata.version downgrade from 33 to 32. Refusing to perform the \
             requested downgrade because it might delete metadata information."
        ))
    );
}

#[test]
fn an_upgraded_cluster_keeps_its_feature_level_until_it_is_raised() {
    let mut cluster = Cluster::of(1);
    let earlier = MetadataRecord::FeatureLevel {
        name: METADATA_VERSION.to_owned(),
        level: 30,
    };
    let no_records = MetadataRecord::FeatureLevel {
        name: RECORDS_VERSION.to_owned(),
        level: 0,
    };
    cluster.commit(&[earlier, no_records]);
    cluster.submit(register(1, 2, false));
    assert_eq!(
        records_level(cluster.image()),
        6,
        "a single node upgrades as far as it can still roll back"
    );
    let level = |cluster: &Cluster| cluster.image().features[METADATA_VERSION];
    assert_eq!(level(&cluster), 30);
    cluster.submit(Request::UpdateFeatures {
        updates: vec![FeatureUpdate {
            feature: METADATA_VERSION.to_owned(),
            level: METADATA_VERSION_MAX,
            upgrade_type: UpgradeType::Upgrade,
        }],
        validate_only: false,
    });
    assert_eq!(level(&cluster), 33);
}

fn isr_change(cluster: &Cluster, isr: &[i32]) -> IsrChange {
    let topic = cluster.image().topic("t").expect("it exists");
    IsrChange {
        topic_id: topic.id,
        partition: 0,
        leader_epoch: topic.partitions[0].leader_epoch,
        partition_epoch: topic.partitions[0].partition_epoch,
        isr: isr.iter().map(|id| (BrokerId(*id), -1)).collect(),
    }
}

fn alter_isr(cluster: &mut Cluster, broker: i32, change: IsrChange) -> Result<String, Refusal> {
    let broker_epoch = cluster.image().brokers[&BrokerId(broker)].broker_epoch;
    let reply = cluster.submit(Request::AlterPartition {
        broker: BrokerId(broker),
        broker_epoch,
        partitions: vec![change],
    });
    let Reply::AlterPartition(Ok(mut results)) = reply else {
        panic!("not a reply to AlterPartition: {reply:?}");
    };
    let state = results.pop().expect("one result")?;
    Ok(format!("{:?} epoch {}", state.isr, state.partition_epoch))
}

#[test]
fn only_the_current_leader_can_change_the_isr() {
    let mut cluster = Cluster::of(3);
    cluster.topic(assigned_topic("t", &[1, 2, 3], false));
    let change = isr_change(&cluster, &[1, 2]);
    assert_eq!(
        alter_isr(&mut cluster, 1, change.clone()),
        Ok("[BrokerId(1), BrokerId(2)] epoch 1".to_owned())
    );
    let refused = |result: Result<String, Refusal>| result.expect_err("refused");
    use Refusal::*;
    let refusal = refused(alter_isr(&mut cluster, 1, change.clone()));
    assert!(
        matches!(refusal, InvalidUpdateVersion(_)),
        "an old partition epoch"
    );
    let fresh = isr_change(&cluster, &[1, 2, 3]);
    let older = IsrChange {
        leader_epoch: LeaderEpoch(-1),
        ..fresh.clone()
    };
    assert!(matches!(
        refused(alter_isr(&mut cluster, 1, older)),
        FencedLeaderEpoch(_)
    ));
    let newer = IsrChange {
        leader_epoch: LeaderEpoch(9),
        ..fresh.clone()
    };
    assert!(matches!(
        refused(alter_isr(&mut cluster, 1, newer)),
        NotController(_)
    ));
    assert!(matches!(
        refused(alter_isr(&mut cluster, 2, fresh)),
        InvalidRequest(_)
    ));
    for isr in [&[2, 3][..], &[1, 1], &[1, 9]] {
        let change = isr_change(&cluster, isr);
        assert!(matches!(
            refused(alter_isr(&mut cluster, 1, change)),
            InvalidRequest(_)
        ));
    }
    cluster.submit(fence(3, true));
    let change = isr_change(&cluster, &[1, 2, 3]);
    assert!(matches!(
        refused(alter_isr(&mut cluster, 1, change)),
        IneligibleReplica(_)
    ));
    let reply = cluster.submit(Request::AlterPartition {
        broker: BrokerId(1),
        broker_epoch: 99,
        partitions: Vec::new(),
    });
    assert!(matches!(
        reply,
        Reply::AlterPartition(Err(StaleBrokerEpoch(_)))
    ));
}

#[test]
fn a_replica_can_leave_the_isr_only_while_min_isr_is_met() {
    let mut cluster = Cluster::of(3);
    cluster.topic(NewTopic {
        configs: vec![("min.insync.replicas".to_owned(), Some("2".to_owned()))],
        ..assigned_topic("t", &[1, 2, 3], false)
    });
    let leader = |cluster: &Cluster| cluster.image().topic("t").unwrap().partitions[0].leader;
    let without_leader = isr_change(&cluster, &[2, 3]);
    assert_eq!(
        alter_isr(&mut cluster, 1, without_leader),
        Ok("[BrokerId(2), BrokerId(3)] epoch 1".to_owned())
    );
    assert_eq!(leader(&cluster), BrokerId(2));
    let alone = isr_change(&cluster, &[2]);
    let refusal = alter_isr(&mut cluster, 3, alone.clone()).expect_err("too few");
    assert!(matches!(refusal, Refusal::IneligibleReplica(_)));
    // The leader may still shrink the ISR below the minimum.
    assert!(alter_isr(&mut cluster, 2, alone).is_ok());
    assert_eq!(leader(&cluster), BrokerId(2));
}

#[test]
fn only_a_replica_with_current_metadata_skips_epochs_and_the_isr_is_kept() {
    let mut cluster = Cluster::of(3);
    cluster.topic(assigned_topic("t", &[1, 2], false));
    let current = isr_change(&cluster, &[]);
    let skip = |epoch| IsrChange {
        leader_epoch: LeaderEpoch(epoch),
        ..current.clone()
    };
    for (broker, epoch) in [(3, 500), (1, i32::MAX)] {
        let result = alter_isr(&mut cluster, broker, skip(epoch));
        assert!(matches!(result, Err(Refusal::InvalidRequest(_))));
    }
    let state = alter_isr(&mut cluster, 1, skip(500)).unwrap();
    assert_eq!(state, "[BrokerId(1), BrokerId(2)] epoch 1");
    for epoch in [500, 600] {
        let result = alter_isr(&mut cluster, 1, skip(epoch));
        assert!(matches!(result, Err(Refusal::InvalidUpdateVersion(_))));
    }
    assert_eq!(isr_change(&cluster, &[]).leader_epoch, LeaderEpoch(500));
}
