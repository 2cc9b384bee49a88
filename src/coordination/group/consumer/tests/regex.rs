//! Subscriptions by regular expression.

use super::*;

fn joining_by(member: &str, expression: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        subscribed_topics: None,
        subscribed_regex: Some(Arc::from(expression)),
        ..joining(member, &[])
    }
}

fn changing_to(member: &str, epoch: i32, expression: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        subscribed_regex: Some(Arc::from(expression)),
        ..heartbeat_request(member, epoch)
    }
}

fn matched(world: &World, expression: &str) -> Vec<String> {
    let topics = &world.group.state.regexes[expression].topics;
    topics.iter().map(ToString::to_string).collect()
}

#[test]
fn regex_is_resolved_when_its_first_member_joins() {
    let mut world = World::new(&[("foo-1", 1), ("foo-2", 1), ("bar", 1)]);
    let reply = world.send(&joining_by("a", "foo-.*")).unwrap();
    assert_eq!(
        reply.assignment,
        Some(world.assignment(&[("foo-1", &[0]), ("foo-2", &[0])]))
    );
    assert_eq!(reply.member_epoch, 2);
}

#[test]
fn regex_matches_whole_names_and_no_internal_topics() {
    let mut world = World::new(&[
        ("foo", 1),
        ("foobar", 1),
        ("a-foo", 1),
        ("__consumer_offsets", 1),
    ]);
    world.send(&joining_by("a", "foo|fo")).unwrap();
    assert_eq!(matched(&world, "foo|fo"), ["foo"]);
    let mut world = World::new(&[("foo", 1), ("__consumer_offsets", 1)]);
    world.send(&joining_by("a", ".*")).unwrap();
    assert_eq!(matched(&world, ".*"), ["foo"]);
}

#[test]
fn invalid_or_oversized_regex_is_rejected() {
    let mut world = World::new(&[("foo", 1)]);
    let long = "a".repeat(40_000);
    for expression in ["(", "a)|(b", "t**a", "(?=a)", "(a{1000}){1000}", &long] {
        let refused = world.send(&joining_by("a", expression));
        assert!(
            matches!(refused, Err(GroupError::InvalidRegularExpression(_))),
            "{refused:?}"
        );
    }
    assert!(world.group.is_gone());
}

#[test]
fn invalid_regex_gets_kafkas_error_message() {
    let refused = World::new(&[("ta", 1)]).send(&joining_by("a", r"\w**a"));
    let sentence = r"SubscribedTopicRegex `\w**a` is not a valid regular expression: invalid nested repetition operator.";
    assert_eq!(
        refused,
        Err(GroupError::InvalidRegularExpression(sentence.to_owned()))
    );
}

#[test]
fn stored_invalid_regex_matches_nothing() {
    let cluster = Cluster::with(&[("a", 1), ("ta", 1)]);
    let stored = [Arc::from("t**a"), Arc::from("t.")];
    let resolved = regexes::resolve("g", stored.iter(), &cluster, Timestamp(0));
    let matched: Vec<_> = resolved.values().map(|value| value.topics.len()).collect();
    assert_eq!(matched, [0, 1]);
}

#[test]
fn full_heartbeat_with_a_regex_returns_the_assignment() {
    let mut world = World::new(&[("foo", 1)]);
    let joined = world.send(&joining_by("a", "foo")).unwrap();
    let full = ConsumerHeartbeat {
        rebalance_timeout_ms: Some(60_000),
        owned: joined.assignment.clone(),
        ..changing_to("a", joined.member_epoch, "foo")
    };
    assert_eq!(world.send(&full).unwrap().assignment, joined.assignment);
    let partial = changing_to("a", joined.member_epoch, "foo");
    assert_eq!(world.send(&partial).unwrap().assignment, None);
}

#[test]
fn members_with_the_same_regex_share_its_resolution() {
    let mut world = World::new(&[("foo", 2)]);
    world.send(&joining_by("a", "foo.*")).unwrap();
    world.send(&joining_by("b", "foo.*")).unwrap();
    assert_eq!(world.cluster.scans.get(), 1);
    assert_eq!(
        shown(&world.cluster, &world.group.state.targets["b"]),
        "foo:1"
    );
}

#[test]
fn second_regex_is_resolved_ten_seconds_after_the_last_resolution() {
    let mut world = World::new(&[("foo", 1), ("bar", 1)]);
    world.send(&joining_by("a", "foo")).unwrap();
    let reply = world.send(&joining_by("b", "bar")).unwrap();
    assert_eq!(reply.assignment, Some(Assignment::new()));
    world.pass(9_999);
    assert_eq!(world.cluster.scans.get(), 1);
    world.pass(1);
    assert_eq!(world.cluster.scans.get(), 3, "one more for each regex");
    let reply = world.beat("b", 2).unwrap();
    assert_eq!(reply.assignment, Some(world.assignment(&[("bar", &[0])])));
}

#[test]
fn regex_matches_topics_created_later() {
    let mut world = World::new(&[("foo-1", 1)]);
    world.send(&joining_by("a", "foo-.*")).unwrap();
    world.cluster.put("foo-2", 1);
    world.topics_changed();
    assert_eq!(
        matched(&world, "foo-.*"),
        ["foo-1"],
        "too early to resolve again"
    );
    world.pass(10_000);
    assert_eq!(matched(&world, "foo-.*"), ["foo-1", "foo-2"]);
    world.cluster.put("foo-3", 1);
    world.pass(10_000);
    world.topics_changed();
    assert_eq!(matched(&world, "foo-.*"), ["foo-1", "foo-2", "foo-3"]);
    world.beat("a", 2).unwrap();
    assert_eq!(world.has("a"), "foo-1:0 foo-2:0 foo-3:0");
}

#[test]
fn regexes_are_resolved_again_at_the_refresh_interval() {
    let mut world = World::new(&[("foo-1", 1)]);
    world.config.consumer_session_timeout = Duration::from_secs(10_000);
    world.send(&joining_by("a", "foo-.*")).unwrap();
    world.pass(599_999);
    assert_eq!(world.cluster.scans.get(), 1);
    world.pass(1);
    assert_eq!(world.cluster.scans.get(), 2);
    assert_eq!(world.epoch(), 2, "nothing changed");
    world.pass(600_000);
    assert_eq!(world.cluster.scans.get(), 3);
}

#[test]
fn unused_regex_is_removed() {
    let mut world = World::new(&[("foo", 1), ("bar", 1)]);
    world.send(&joining_by("a", "foo")).unwrap();
    world.pass(10_000);
    world.send(&changing_to("a", 2, "bar")).unwrap();
    assert_eq!(
        world
            .group
            .state
            .regexes
            .keys()
            .map(|e| &**e)
            .collect::<Vec<_>>(),
        ["bar"]
    );
    world.beat("a", -1).unwrap();
    assert!(world.group.state.regexes.is_empty());
    assert!(world.group.subscribed_topics().is_empty());
}

#[test]
fn empty_regex_ends_the_regex_subscription() {
    let mut world = World::new(&[("foo", 1)]);
    world.send(&joining_by("a", "foo")).unwrap();
    let reply = world.send(&changing_to("a", 2, "")).unwrap();
    assert_eq!(reply.assignment, Some(Assignment::new()));
    assert!(world.group.state.regexes.is_empty());
}

#[test]
fn topic_names_and_a_regex_are_combined() {
    let mut world = World::new(&[("foo", 1), ("bar", 1)]);
    let request = ConsumerHeartbeat {
        subscribed_regex: Some(Arc::from("f.*")),
        ..joining("a", &["bar"])
    };
    world.send(&request).unwrap();
    assert_eq!(world.has("a"), "foo:0 bar:0");
}

#[test]
fn number_of_regexes_per_group_is_limited() {
    let mut world = World::new(&[]);
    for number in 0..regexes::REGEXES_MAX {
        world
            .send(&joining_by(&format!("m{number}"), &format!("t{number}")))
            .unwrap();
    }
    let one_more = world.send(&joining_by("late", "late"));
    assert!(matches!(
        one_more,
        Err(GroupError::InvalidRegularExpression(_))
    ));
    assert!(world.send(&joining_by("late", "t1")).is_ok());
}

#[test]
fn resolution_backs_off_after_a_failed_append() {
    let mut world = World::new(&[("foo", 1)]);
    world.send(&joining_by("a", "foo.*")).unwrap();
    world.milliseconds += 20_000;
    let now = world.now();
    world.group.handle_append_failed(now, &world.config);
    let next = world.group.next_timeout().unwrap();
    assert!(
        next > now.moment,
        "a failed append must not be retried immediately"
    );
}
