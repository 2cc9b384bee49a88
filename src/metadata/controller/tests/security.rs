use super::*;
use crate::controller::{QuotaChange, RECORDS_VERSION, ScramChange, UpgradeType};
use milena_security::{
    Acl, AclFilter, AclOperation, AclPattern, NameFilter, Permission, QuotaEntity, QuotaName,
    QuotaValue, ResourceType, ScramCredential, ScramMechanism,
};

fn acl(topic: AclPattern) -> Acl {
    Acl {
        resource: ResourceType::Topic,
        pattern: topic,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    }
}

fn matching(topic: &str) -> AclFilter {
    AclFilter {
        resource: None,
        name: NameFilter::Concerns(topic.to_owned()),
        principal: None,
        host: None,
        operation: None,
        permission: None,
    }
}

/// Returns a cluster at this feature level, as if an earlier release had created it.
pub(super) fn at_level(level: i16, brokers: i32) -> Cluster {
    let mut cluster = Cluster::of(brokers);
    cluster.commit(&[MetadataRecord::FeatureLevel {
        name: RECORDS_VERSION.to_owned(),
        level,
    }]);
    cluster
}

#[test]
fn acls_are_deduplicated_and_deleted_by_match_filters() {
    let mut cluster = Cluster::of(1);
    let letters = acl(AclPattern::Literal("letters".to_owned()));
    let all_l = acl(AclPattern::Prefixed("l".to_owned()));
    let diary = acl(AclPattern::Literal("diary".to_owned()));
    let acls = vec![letters.clone(), all_l.clone(), diary.clone(), diary.clone()];
    let done = cluster.submit(Request::CreateAcls { acls });
    assert_eq!(done, Reply::CreateAcls(vec![Ok(()); 4]));
    assert_eq!(cluster.image().security.acls.size(), 3);
    let filters = vec![matching("letters"), matching("letters")];
    let deleted = cluster.submit(Request::DeleteAcls { filters });
    assert_eq!(
        deleted,
        Reply::DeleteAcls(vec![
            Ok(vec![letters.clone(), all_l.clone()]),
            Ok(vec![letters, all_l])
        ])
    );
    assert!(cluster.image().security.acls.iter().eq([&diary]));
}

#[test]
fn security_records_require_feature_level_two() {
    let mut cluster = at_level(1, 2);
    let acls = vec![acl(AclPattern::Literal("letters".to_owned()))];
    let create = Request::CreateAcls { acls };
    let refused = cluster.submit(create.clone());
    assert!(
        matches!(&refused, Reply::CreateAcls(done) if matches!(done[..], [Err(Refusal::UnsupportedVersion(_))])),
        "{refused:?}"
    );
    let level = |level, upgrade_type| Request::UpdateFeatures {
        updates: vec![FeatureUpdate {
            feature: RECORDS_VERSION.to_owned(),
            level,
            upgrade_type,
        }],
        validate_only: false,
    };
    let raised = cluster.submit(level(2, UpgradeType::Upgrade));
    assert_eq!(raised, Reply::UpdateFeatures(Ok(())));
    assert_eq!(cluster.submit(create), Reply::CreateAcls(vec![Ok(())]));
    let lowered = cluster.submit(level(1, UpgradeType::UnsafeDowngrade));
    assert!(
        matches!(lowered, Reply::UpdateFeatures(Err(_))),
        "{lowered:?}"
    );
}

#[test]
fn credentials_and_quotas_are_set_and_deleted() {
    let mut cluster = Cluster::of(1);
    let change = |credential| ScramChange {
        user: "alice".to_owned(),
        mechanism: ScramMechanism::Sha256,
        credential,
    };
    let credential = ScramCredential {
        salt: vec![1],
        stored_key: vec![2],
        server_key: vec![3],
        iterations: 4096,
    };
    let changes = vec![change(Some(credential)), change(None), change(None)];
    let Reply::AlterScramCredentials(done) =
        cluster.submit(Request::AlterScramCredentials { changes })
    else {
        panic!("another reply");
    };
    assert!(matches!(
        done[..],
        [Ok(()), Ok(()), Err(Refusal::ResourceNotFound(_))]
    ));

    let entity = QuotaEntity {
        user: Some(QuotaName::Default),
        ..QuotaEntity::default()
    };
    let quota = |value: Option<f64>| Request::AlterClientQuotas {
        changes: vec![QuotaChange {
            entity: entity.clone(),
            values: vec![("producer_byte_rate".to_owned(), value.map(QuotaValue))],
        }],
        validate_only: false,
    };
    cluster.submit(quota(Some(0.5)));
    let values = cluster.image().security.quotas.get(&entity).cloned();
    assert_eq!(values.unwrap()["producer_byte_rate"], QuotaValue(0.5));
    cluster.submit(quota(None));
    assert!(cluster.image().security.quotas.is_empty());
}

#[test]
fn a_snapshot_includes_security_records() {
    let mut cluster = Cluster::of(1);
    let acls = vec![acl(AclPattern::Prefixed("l".to_owned()))];
    cluster.submit(Request::CreateAcls { acls });
    let image = cluster.image();
    let again = Image::of_records(&image.to_records());
    assert_eq!(again.security, image.security);
}

fn set_level(cluster: &mut Cluster, level: i16, upgrade_type: UpgradeType) -> bool {
    let feature = RECORDS_VERSION.to_owned();
    let updates = vec![FeatureUpdate {
        feature,
        level,
        upgrade_type,
    }];
    cluster.submit(Request::UpdateFeatures {
        updates,
        validate_only: false,
    }) == Reply::UpdateFeatures(Ok(()))
}

fn requires_and_keeps_level_five(add: impl Fn(&mut Cluster) -> bool) {
    let cluster = &mut at_level(5, 2);
    cluster.topic(topic("letters", 1, 1));
    assert!(set_level(cluster, 4, UpgradeType::SafeDowngrade) && !add(cluster));
    assert!(set_level(cluster, 5, UpgradeType::Upgrade) && add(cluster));
    assert!(!set_level(cluster, 4, UpgradeType::UnsafeDowngrade));
}

#[test]
fn rules_that_older_nodes_ignore_require_feature_level_five_and_keep_it() {
    for (principal, host) in [("User:alice", "10.0.0.0/8"), ("Group:ops", "*")] {
        let acls = vec![Acl {
            principal: principal.to_owned(),
            host: host.to_owned(),
            ..acl(AclPattern::Literal("letters".to_owned()))
        }];
        let request = Request::CreateAcls { acls };
        requires_and_keeps_level_five(|it| {
            it.submit(request.clone()) == Reply::CreateAcls(vec![Ok(())])
        });
    }
    let defaults = resource(ResourceKind::Broker, "");
    let letters = resource(ResourceKind::Topic, "letters");
    for (resource, key, value) in [
        (&defaults, "milena.acl.group.ops", "User:alice"),
        (&defaults, "milena.topic.policy.partitions.max", "3"),
        (&letters, "milena.deletion.protection", "true"),
    ] {
        let changes = [(key, Operation::Set, Some(value))];
        requires_and_keeps_level_five(|it| {
            super::configs::alter(it, resource, false, &changes).is_ok()
        });
    }
}
