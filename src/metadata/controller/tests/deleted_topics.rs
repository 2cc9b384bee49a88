//! Retaining, restoring and purging deleted topics.

use super::elections::{elect, fence};
use super::reassignments::{alter_isr, on, set};
use super::security::at_level;
use super::*;
use crate::deleted_topics::{PARTITIONS_MAX, RETENTION_MS};
use crate::{Delta, PartitionImage, table_settings};
use milena_security::{Acl, AclOperation, AclPattern, Permission, ResourceType};
use milena_wire::model::deleted_topics::Undeletion;
use milena_wire::model::election::LogEnd;
use milena_wire::model::{LeaderEpoch, Offset, RemoteLog, TopicId};

const DAY_MS: i64 = 86_400_000;

fn delete_at(cluster: &mut Cluster, name: &str, time: i64) -> TopicId {
    let id = cluster.image().topic(name).unwrap().id;
    cluster.controller.set_time(Timestamp(time));
    cluster.submit(Request::DeleteTopics {
        topics: vec![TopicRef::Id(id)],
    });
    assert_eq!(cluster.image().topic(name), None);
    assert_snapshot_is_equal(cluster);
    id
}

fn change(cluster: &mut Cluster, change: RetentionChange) -> Result<(), Refusal> {
    let Reply::ChangeRetention(result) = cluster.submit(Request::ChangeRetention(change)) else {
        panic!("not a reply to ChangeRetention");
    };
    assert_snapshot_is_equal(cluster);
    result
}

fn undelete(cluster: &mut Cluster, id: TopicId, name: &str) -> Result<(), Refusal> {
    let undeletion = Undeletion {
        validate_only: false,
        id,
        name: name.to_owned(),
        configs: Vec::new(),
    };
    change(cluster, RetentionChange::Undelete(undeletion))
}

fn assert_snapshot_is_equal(cluster: &Cluster) {
    assert_eq!(
        Image::of_records(&cluster.image().to_records()),
        *cluster.image()
    );
}

fn retained(cluster: &Cluster) -> Vec<&str> {
    let topics = cluster.image().deleted.oldest_first();
    topics.map(|retained| &*retained.topic.name).collect()
}

fn partition(cluster: &Cluster) -> &PartitionImage {
    &cluster.image().topic("t").unwrap().partitions[0]
}

/// Reports a broker's log of `t`, which is an intact copy if it has a `start`.
fn report(cluster: &mut Cluster, broker: i32, start: Option<i64>, end: i64) {
    let key = (cluster.image().topic("t").unwrap().id, 0);
    let replica = ReportedReplica {
        partition: key,
        leader_epoch: partition(cluster).leader_epoch,
        log_end: Some(LogEnd {
            last_epoch: (end > 0).then_some(LeaderEpoch(0)),
            end_offset: Offset(end),
            high_watermark: Offset::ZERO,
        }),
    };
    let report = LogEndReport {
        broker: BrokerId(broker),
        broker_epoch: cluster.image().brokers[&BrokerId(broker)].broker_epoch,
        replicas: vec![replica],
    };
    let intact = Vec::from_iter(start.map(|start| (key, Offset(start))));
    cluster.submit(Request::ReportCopies { report, intact });
}

fn pass(cluster: &mut Cluster, seconds: u32) {
    for _ in 0..seconds {
        cluster.submit(Request::AdvanceElections);
    }
}

/// Returns a cluster with the restored topic `t` on brokers 1 to 3.
fn restored(in_sync: &[i32]) -> Cluster {
    let mut cluster = on(&[1, 2, 3], 1);
    set(&mut cluster, "unclean.leader.election.enable", "true");
    alter_isr(&mut cluster, in_sync);
    let id = delete_at(&mut cluster, "t", 0);
    undelete(&mut cluster, id, "t").unwrap();
    cluster
}

#[test]
fn a_topic_returns_with_its_id_and_settings_but_never_over_another() {
    let mut cluster = on(&[1, 2, 3], 2);
    let before = cluster.image().clone();
    let id = delete_at(&mut cluster, "t", 0);
    cluster.topic(topic("t", 1, 1));
    assert_snapshot_is_equal(&cluster);
    let refusal = undelete(&mut cluster, id, "t").unwrap_err();
    assert!(matches!(refusal, Refusal::TopicAlreadyExists(_)));
    assert!(undelete(&mut cluster, id, "__consumer_offsets").is_err());
    undelete(&mut cluster, id, "u").unwrap();
    let image = cluster.image();
    let settings = image.config(ResourceKind::Topic, "u");
    assert_eq!(settings, before.config(ResourceKind::Topic, "t"));
    let restored = image.topic("u").unwrap();
    assert_eq!(restored.id, id);
    assert_eq!(*restored.partitions[0].replicas, *ids(&[1, 2, 3]));
    assert_eq!(restored.partitions[0].leader, BrokerId::NONE);
    assert!(retained(&cluster).is_empty());
    assert!(undelete(&mut cluster, id, "v").is_err());
}

#[test]
fn one_delta_over_a_deletion_and_a_restoration_has_both() {
    let mut cluster = on(&[1, 2, 3], 1);
    let live = cluster.image().clone();
    let id = delete_at(&mut cluster, "t", 0);
    let deleted = cluster.image().clone();
    undelete(&mut cluster, id, "t").unwrap();
    let both = Delta::between(&live, cluster.image());
    assert_eq!(
        (both.topics_deleted.len(), both.topics_created.len()),
        (1, 1)
    );
    assert!(both.partitions_changed.is_empty());
    assert_eq!(
        Delta::between(&deleted, cluster.image()).topics_released,
        [id]
    );
}

#[test]
fn only_an_intact_copy_that_was_in_sync_leads() {
    let mut cluster = restored(&[1, 2]);
    fence(&mut cluster, 2, true);
    report(&mut cluster, 1, None, 0);
    report(&mut cluster, 3, Some(0), 40);
    pass(&mut cluster, 600);
    assert_eq!(partition(&cluster).leader, BrokerId::NONE);
    fence(&mut cluster, 2, false);
    assert_eq!(partition(&cluster).leader, BrokerId::NONE);
    report(&mut cluster, 2, Some(0), 50);
    let elected = partition(&cluster);
    assert_eq!((elected.leader.0, &*elected.isr), (2, &*ids(&[2])));
    assert_eq!(elected.restoring_replicas(), None);
    assert_snapshot_is_equal(&cluster);
}

#[test]
fn an_operator_can_elect_another_copy() {
    let mut cluster = restored(&[1]);
    report(&mut cluster, 1, None, 0);
    report(&mut cluster, 2, None, 30);
    report(&mut cluster, 3, None, 40);
    assert_eq!(elect(&mut cluster, Election::Unclean, &[0]), ["elected"]);
    assert_eq!(partition(&cluster).leader, BrokerId(3));
    assert_eq!(partition(&cluster).restoring_replicas(), None);
}

#[test]
fn the_election_waits_briefly_for_all_copies_and_revives_no_deleted_record() {
    let mut cluster = restored(&[1, 2, 3]);
    report(&mut cluster, 1, Some(0), 60);
    report(&mut cluster, 2, Some(10), 50);
    pass(&mut cluster, 4);
    assert_eq!(partition(&cluster).leader, BrokerId::NONE);
    pass(&mut cluster, 1);
    let elected = partition(&cluster);
    assert_eq!((elected.leader.0, &*elected.isr), (2, &*ids(&[1, 2])));
}

#[test]
fn a_first_leader_in_maintenance_has_only_such_brokers_in_its_isr() {
    let mut cluster = restored(&[1, 2, 3]);
    for broker in [1, 2] {
        cluster.set_maintenance(broker, true);
    }
    report(&mut cluster, 1, Some(10), 50);
    report(&mut cluster, 2, Some(0), 50);
    report(&mut cluster, 3, Some(0), 50);
    let elected = partition(&cluster);
    assert_eq!((elected.leader.0, &*elected.isr), (1, &*ids(&[1, 2])));
}

#[test]
fn the_plan_of_an_election_does_not_count_an_incomplete_copy_as_in_sync() {
    let mut cluster = restored(&[1, 2]);
    fence(&mut cluster, 2, true);
    report(&mut cluster, 1, None, 30);
    let Reply::PlanElections(plans) = cluster.submit(Request::PlanElections { topic: None }) else {
        panic!("not a reply to PlanElections");
    };
    let candidates = plans.partitions[0].candidates.iter();
    let in_sync = Vec::from_iter(candidates.map(|candidate| candidate.was_in_sync));
    assert_eq!(in_sync, [false, true, false]);
}

#[test]
fn a_second_deletion_before_the_election_keeps_the_first_copies() {
    let mut cluster = restored(&[1, 2]);
    let first = partition(&cluster).after_restoration();
    let id = delete_at(&mut cluster, "t", 1);
    undelete(&mut cluster, id, "t").unwrap();
    assert_eq!(partition(&cluster).after_restoration(), first);
    assert_eq!(
        partition(&cluster).restoring_replicas(),
        Some(&*ids(&[1, 2]))
    );
}

#[test]
fn the_replica_of_a_broker_that_has_left_moves_to_another() {
    let mut cluster = on(&[1, 2, 3], 1);
    let id = delete_at(&mut cluster, "t", 0);
    cluster.submit(Request::UnregisterBroker {
        broker: BrokerId(1),
    });
    undelete(&mut cluster, id, "t").unwrap();
    assert_eq!(*partition(&cluster).replicas, *ids(&[4, 2, 3]));
    assert_eq!(
        partition(&cluster).restoring_replicas(),
        Some(&*ids(&[2, 3]))
    );
}

#[test]
fn objects_are_deleted_only_when_the_topic_expires() {
    let mut cluster = on(&[1], 1);
    let topic_id = cluster.image().topic("t").unwrap().id;
    let log = RemoteLog {
        end: Offset(9),
        ..RemoteLog::default()
    };
    cluster.commit(&[MetadataRecord::RemoteLog {
        topic_id,
        partition: 0,
        log,
    }]);
    delete_at(&mut cluster, "t", 0);
    undelete(&mut cluster, topic_id, "t").unwrap();
    assert_eq!(partition(&cluster).remote(), Some(&log));
    delete_at(&mut cluster, "t", 5);
    change(&mut cluster, RetentionChange::Expire(Timestamp(DAY_MS))).unwrap();
    assert!(cluster.image().remote_deletions.is_empty());
    change(&mut cluster, RetentionChange::Expire(Timestamp(DAY_MS + 5))).unwrap();
    assert!(cluster.image().remote_deletions.contains(&topic_id));
    assert!(cluster.image().deleted.is_empty());
    assert!(undelete(&mut cluster, topic_id, "t").is_err());
}

#[test]
fn the_oldest_topics_make_room_and_a_topic_can_opt_out() {
    let mut cluster = on(&[1], 1);
    cluster.commit(&[MetadataRecord::broker_default(
        PARTITIONS_MAX,
        "5".to_owned(),
    )]);
    set(&mut cluster, RETENTION_MS, "0");
    delete_at(&mut cluster, "t", 0);
    for (time, (name, partitions)) in (1..).zip([("c", 2), ("b", 2), ("large", 6), ("a", 2)]) {
        cluster.topic(topic(name, partitions, 1));
        delete_at(&mut cluster, name, time);
    }
    assert_eq!(retained(&cluster), ["b", "a"]);
}

fn downgrade(cluster: &mut Cluster) -> bool {
    let update = FeatureUpdate {
        feature: RECORDS_VERSION.to_owned(),
        level: 6,
        upgrade_type: UpgradeType::SafeDowngrade,
    };
    cluster.submit(Request::UpdateFeatures {
        updates: vec![update],
        validate_only: false,
    }) == Reply::UpdateFeatures(Ok(()))
}

#[test]
fn the_keys_of_tables_need_the_same_level_and_keep_it() {
    let writes_table = |cluster: &mut Cluster| {
        set(cluster, table_settings::ENABLE, "true");
        table_settings::written_by(cluster.image(), BrokerId(1)).count() == 1
    };
    let mut cluster = on(&[1], 1);
    assert!(downgrade(&mut cluster));
    assert!(!writes_table(&mut cluster));
    let mut cluster = on(&[1], 1);
    assert!(writes_table(&mut cluster));
    assert!(!downgrade(&mut cluster));
}

#[test]
fn deletion_is_final_below_the_level_which_a_retained_topic_keeps() {
    let mut cluster = at_level(6, 2);
    cluster.topic(topic("t", 1, 1));
    delete_at(&mut cluster, "t", 0);
    assert!(cluster.image().deleted.is_empty());

    let mut cluster = on(&[1], 1);
    let id = delete_at(&mut cluster, "t", 0);
    assert!(!downgrade(&mut cluster));
    change(&mut cluster, RetentionChange::Purge(id)).unwrap();
    assert!(downgrade(&mut cluster));
}

/// Parses an ACL such as `+alice t` or `-bob t*`.
fn acl(text: &str) -> Acl {
    let (principal, name) = text[1..].split_once(' ').unwrap();
    Acl {
        resource: ResourceType::Topic,
        pattern: match name.strip_suffix('*').filter(|prefix| !prefix.is_empty()) {
            Some(prefix) => AclPattern::Prefixed(prefix.to_owned()),
            None => AclPattern::Literal(name.to_owned()),
        },
        principal: format!("User:{principal}"),
        host: "*".to_owned(),
        operation: AclOperation::Read,
        permission: if text.starts_with('+') {
            Permission::Allow
        } else {
            Permission::Deny
        },
    }
}

#[test]
fn a_restoration_adds_no_reader() {
    let cases: [(&[&str], &[&str], &str, bool); 9] = [
        (&["+alice t"], &["+alice t"], "t", true),
        (&["+alice t"], &[], "open-t", true),
        (&["+alice t"], &["+bob open*"], "open-t", false),
        (&["+alice t"], &["+bob t"], "t", false),
        (&["+alice t*"], &["+alice open*"], "open-t", true),
        (&["+* t"], &["+bob open*"], "open-t", true),
        (&["+* *", "-bob t"], &["+* *"], "open-t", false),
        (&["+* *", "-bob t"], &["+* *", "-bob open*"], "open-t", true),
        (&["+alice t", "-bob t"], &["+alice t"], "t", true),
    ];
    for (before, after, name, is_allowed) in cases {
        let mut cluster = on(&[1], 1);
        let commit = |cluster: &mut Cluster, acls: &[&str], record: fn(Acl) -> MetadataRecord| {
            cluster.commit(&Vec::from_iter(acls.iter().map(|text| record(acl(text)))));
        };
        commit(&mut cluster, before, |acl| MetadataRecord::Acl { acl });
        let id = delete_at(&mut cluster, "t", 0);
        commit(&mut cluster, before, |acl| MetadataRecord::RemoveAcl {
            acl,
        });
        commit(&mut cluster, after, |acl| MetadataRecord::Acl { acl });
        let result = undelete(&mut cluster, id, name);
        assert_eq!(
            result.is_ok(),
            is_allowed,
            "{before:?}, {after:?}: {result:?}"
        );
    }
}

#[test]
fn a_name_without_acls_is_refused_where_that_makes_it_public() {
    let mut cluster = on(&[1], 1);
    cluster.commit(&[MetadataRecord::Acl {
        acl: acl("+alice t"),
    }]);
    let id = delete_at(&mut cluster, "t", 0);
    let image = cluster.image();
    let check = |name| {
        crate::read_access::require_no_new_readers(
            image,
            image.deleted.get(&id).unwrap(),
            name,
            true,
        )
    };
    assert!(check("t").is_ok() && check("u").is_err());
}

#[test]
fn a_quorum_recovery_keeps_the_epoch_that_identifies_the_copies() {
    let mut cluster = on(&[1, 2, 3], 2);
    let copy_epoch = partition(&cluster).leader_epoch;
    let id = delete_at(&mut cluster, "t", 0);
    let recovered = crate::recovery::recovered_records(cluster.image(), Timestamp(0));
    let image = Image::of_records(&recovered);
    assert_eq!(image.copy_epoch((id, 0), BrokerId(1)), Some(copy_epoch));
    assert!(image.deleted.get(&id).unwrap().topic.partitions[0].leader_epoch > copy_epoch);
}
