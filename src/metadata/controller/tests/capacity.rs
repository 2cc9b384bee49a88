use super::*;
use milena_security::{Acl, AclOperation, AclPattern, Permission, ResourceType};

fn limited(brokers: i32, key: &str, max: usize) -> Cluster {
    let cluster = Cluster::of(brokers);
    let file = [(key.to_owned(), max.to_string())].into();
    let tables = &cluster.controller.config.tables;
    tables.static_broker.replace(file);
    cluster
}

fn is_refused<T>(result: &Result<T, Refusal>, key: &str) -> bool {
    matches!(result, Err(Refusal::PolicyViolation(message)) if message.contains(key))
}

fn delete(cluster: &mut Cluster, name: &str) {
    let topics = vec![TopicRef::Name(name.to_owned())];
    cluster.submit(Request::DeleteTopics { topics });
}

#[test]
fn partitions_beyond_the_limit_of_a_broker_are_refused_until_others_are_deleted() {
    const KEY: &str = "milena.broker.partitions.max";
    let mut cluster = limited(2, KEY, 10);
    let results = cluster.create(vec![topic("a", 6, 2), topic("b", 5, 2), topic("c", 4, 2)]);
    assert_eq!(
        results
            .iter()
            .map(|it| is_refused(it, KEY))
            .collect::<Vec<_>>(),
        [false, true, false]
    );

    let grow = || Request::CreatePartitions {
        topics: vec![NewPartitions {
            topic: "c".to_owned(),
            count: 5,
            assignments: None,
        }],
        validate_only: false,
    };
    assert!(
        matches!(cluster.submit(grow()), Reply::CreatePartitions(it) if is_refused(&it[0], KEY))
    );
    delete(&mut cluster, "a");
    assert_eq!(
        cluster.submit(grow()),
        Reply::CreatePartitions(vec![Ok(())])
    );

    cluster.topic(topic("__consumer_offsets", 50, 2));
    assert!(is_refused(
        &cluster.create(vec![topic("__transaction_state", 5000, 2)])[0],
        KEY
    ));
}

#[test]
fn settings_beyond_the_limit_are_refused_but_existing_ones_can_change() {
    const KEY: &str = "milena.settings.bytes.max";
    let mut cluster = limited(1, KEY, 17_500);
    cluster.commit(&[MetadataRecord::FeatureLevel {
        name: RECORDS_VERSION.to_owned(),
        level: RECORDS_VERSION_MAX,
    }]);
    let retained = |name, ms: &str| NewTopic {
        configs: vec![("retention.ms".to_owned(), Some(ms.to_owned()))],
        ..topic(name, 1, 1)
    };
    cluster.topic(retained("a", "1000"));
    let acl = |number: usize| Acl {
        resource: ResourceType::Topic,
        pattern: AclPattern::Literal(number.to_string()),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    };
    let acls = (0..10).map(acl).collect();
    let Reply::CreateAcls(results) = cluster.submit(Request::CreateAcls { acls }) else {
        panic!("not a reply to CreateAcls");
    };
    assert!(results[..6].iter().all(Result::is_ok), "{results:?}");
    assert!(results[6..].iter().all(|it| is_refused(it, KEY)));
    assert!(is_refused(
        &cluster.create(vec![retained("b", "1000")])[0],
        KEY
    ));

    let shorten = ConfigOperation {
        key: "retention.ms".to_owned(),
        operation: Operation::Set,
        value: Some("500".to_owned()),
    };
    let altered = cluster.submit(Request::AlterConfigs {
        resources: vec![(resource(ResourceKind::Topic, "a"), vec![shorten])],
        replace: false,
        validate_only: false,
    });
    assert_eq!(altered, Reply::AlterConfigs(vec![Ok(())]));
    delete(&mut cluster, "a");
    cluster.topic(retained("b", "1000"));
}

#[test]
fn generated_topics_leave_room_for_others() {
    let mut cluster = limited(1, PARTITIONS_MAX, 90);
    cluster.create(vec![topic("huge", 91, 1)]);
    assert_eq!(cluster.controller.capacity().partitions().refusals, 0);
    let results = cluster.create(
        (0..9)
            .map(|it| topic(&format!("test-{it}"), 10, 1))
            .collect(),
    );
    assert!(results[7].is_ok() && is_refused(&results[8], "named test-*"));
    cluster.topic(topic("orders", 5, 1));
    cluster.create(vec![topic("large", 90, 1)]);
    cluster.submit(Request::CreateTopics {
        topics: vec![topic("trial", 6, 1)],
        validate_only: true,
    });
    let capacity = cluster.controller.capacity();
    assert_eq!(
        (capacity.partitions().used, capacity.partitions().refusals),
        (85, 1)
    );
    assert_eq!(
        capacity.largest_topics(),
        Some(("test-* on broker 1".to_owned(), 80))
    );
    delete(&mut cluster, "test-0");
    cluster.topic(topic("test-8", 10, 1));
}
