use super::configs::alter;
use super::*;

fn set(
    cluster: &mut Cluster,
    kind: ResourceKind,
    name: &str,
    key: &str,
    value: &str,
) -> Result<(), Refusal> {
    alter(
        cluster,
        &resource(kind, name),
        false,
        &[(key, Operation::Set, Some(value))],
    )
}

fn set_policy(cluster: &mut Cluster, rule: &str, value: &str) -> Result<(), Refusal> {
    set(
        cluster,
        ResourceKind::Broker,
        "",
        &format!("milena.topic.policy.{rule}"),
        value,
    )
}

#[track_caller]
fn assert_violates<T: std::fmt::Debug>(result: Result<T, Refusal>, rule: &str) {
    let names_rule = |it: &String| it.contains(&format!("milena.topic.policy.{rule}="));
    assert!(
        matches!(&result, Err(Refusal::PolicyViolation(it)) if names_rule(it)),
        "{rule}: {result:?}"
    );
}

#[test]
fn each_rule_refuses_a_new_topic_but_no_internal_one() {
    for (rule, refusing, accepting) in [
        ("name.pattern", "let", "let.*"),
        ("partitions.min", "3", "2"),
        ("partitions.max", "1", "2"),
        ("replication.factor.min", "3", "2"),
        ("replication.factor.max", "1", "2"),
        ("min.insync.replicas.min", "2", "1"),
        ("retention.ms.min", "604800001", "604800000"),
        ("retention.ms.max", "604799999", "604800000"),
        ("retention.bytes.max", "1000000", "9223372036854775807"),
    ] {
        let mut cluster = Cluster::of(3);
        set_policy(&mut cluster, rule, refusing).unwrap();
        assert_violates(cluster.create(vec![topic("letters", 2, 2)]).remove(0), rule);
        cluster.topic(topic("__consumer_offsets", 2, 2));
        set_policy(&mut cluster, rule, accepting).unwrap();
        cluster.topic(topic("letters", 2, 2));
    }
}

#[test]
fn an_older_topic_can_be_altered_but_not_moved_further_out_of_bounds() {
    let mut cluster = Cluster::of(3);
    cluster.topic(topic("letters", 4, 2));
    for (rule, value) in [
        ("partitions.max", "2"),
        ("replication.factor.min", "2"),
        ("retention.ms.max", "1000"),
    ] {
        set_policy(&mut cluster, rule, value).unwrap();
    }
    let mut alter = |key, value| set(&mut cluster, ResourceKind::Topic, "letters", key, value);
    alter("max.message.bytes", "1000").unwrap();
    assert_violates(alter("retention.ms", "-1"), "retention.ms.max");
    assert_violates(alter("cleanup.policy", ""), "retention.ms.max");
    alter("retention.ms", "5000").unwrap();
    alter("cleanup.policy", "compact").unwrap();
    assert_violates(
        alter("cleanup.policy", "compact,delete"),
        "retention.ms.max",
    );
    let topics = vec![NewPartitions {
        topic: "letters".to_owned(),
        count: 5,
        assignments: None,
    }];
    let Reply::CreatePartitions(mut added) = cluster.submit(Request::CreatePartitions {
        topics,
        validate_only: false,
    }) else {
        panic!()
    };
    assert_violates(added.remove(0), "partitions.max");
    let topics = vec![(
        "letters".to_owned(),
        vec![crate::controller::Reassignment {
            partition: 0,
            replicas: Some(ids(&[1])),
        }],
    )];
    let Reply::ReassignPartitions(mut moved) = cluster.submit(Request::ReassignPartitions {
        topics,
        allow_factor_change: true,
    }) else {
        panic!()
    };
    assert_violates(moved.remove(0), "replication.factor.min");
}

#[test]
fn a_rule_that_could_not_be_enforced_is_rejected() {
    let mut cluster = Cluster::of(1);
    set_policy(&mut cluster, "partitions.max", "2").unwrap();
    for (rule, value) in [
        ("partitions.min", "3"),
        ("name.pattern", "("),
        ("partition.max", "2"),
    ] {
        assert!(set_policy(&mut cluster, rule, value).is_err(), "{rule}");
    }
    assert!(
        set(
            &mut cluster,
            ResourceKind::Broker,
            "1",
            "milena.topic.policy.partitions.max",
            "2"
        )
        .is_err()
    );
}

#[test]
fn a_protection_outlasts_the_replacement_of_all_settings() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("letters", 1, 1));
    let letters = resource(ResourceKind::Topic, "letters");
    for (key, value, is_deleted) in [
        ("milena.deletion.protection", "true", false),
        ("retention.ms", "1000", false),
        ("milena.deletion.protection", "false", true),
    ] {
        alter(
            &mut cluster,
            &letters,
            true,
            &[(key, Operation::Set, Some(value))],
        )
        .unwrap();
        let topics = vec![crate::controller::TopicRef::Name("letters".to_owned())];
        cluster.submit(Request::DeleteTopics { topics });
        assert_eq!(cluster.image().topic("letters").is_none(), is_deleted);
    }
}
