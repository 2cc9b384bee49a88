//! Pattern subscriptions of members that may describe only some topics.

use std::sync::Mutex;

use super::*;
use crate::topic_access::{TopicAccess, TopicAuthorizer};

/// Every state that a member's allowed topics have had; the last one is current.
#[derive(Debug)]
struct Allowed(Mutex<Vec<&'static [&'static str]>>);

impl TopicAuthorizer for Allowed {
    fn may_describe(&self, topic: &str) -> bool {
        self.0.lock().unwrap().last().unwrap().contains(&topic)
    }

    fn version(&self) -> Option<u64> {
        Some(self.0.lock().unwrap().len() as u64)
    }
}

/// A member that subscribes to `.*` and revokes partitions at once.
struct Consumer {
    id: &'static str,
    allowed: Arc<Allowed>,
    epoch: i32,
    owned: Assignment,
}

impl Consumer {
    fn new(id: &'static str, allowed: &'static [&'static str]) -> Consumer {
        Consumer {
            id,
            allowed: Arc::new(Allowed(Mutex::new(vec![allowed]))),
            epoch: 0,
            owned: Assignment::new(),
        }
    }

    fn allow(&self, topics: &'static [&'static str]) {
        self.allowed.0.lock().unwrap().push(topics);
    }

    fn heartbeat(&mut self, world: &mut World) {
        let joins = self.epoch == 0;
        let reply = world.send(&ConsumerHeartbeat {
            rebalance_timeout_ms: joins.then_some(30_000),
            subscribed_regex: joins.then(|| Arc::from(".*")),
            owned: Some(self.owned.clone()),
            access: Some(TopicAccess(Arc::clone(&self.allowed) as _)),
            ..heartbeat_request(self.id, self.epoch)
        });
        let reply = reply.unwrap();
        self.epoch = reply.member_epoch;
        if let Some(assignment) = reply.assignment {
            self.owned = assignment;
        }
    }
}

/// Sends heartbeats until the group is stable, and returns what each consumer has received.
fn settle<const N: usize>(world: &mut World, consumers: &mut [Consumer; N]) -> [String; N] {
    for _ in 0..5 {
        for consumer in consumers.iter_mut() {
            consumer.heartbeat(world);
        }
    }
    assert!(world.last.is_empty());
    consumers
        .each_ref()
        .map(|it| shown(&world.cluster, &it.owned))
}

#[test]
fn a_topic_is_assigned_only_while_the_member_may_describe_it() {
    let mut world = World::new(&[("a", 1), ("b", 1)]);
    let mut consumers = [Consumer::new("m", &["a"])];
    assert_eq!(settle(&mut world, &mut consumers), ["a:0"]);
    consumers[0].allow(&["a", "b"]);
    assert_eq!(settle(&mut world, &mut consumers), ["a:0 b:0"]);
    consumers[0].allow(&["b"]);
    assert_eq!(settle(&mut world, &mut consumers), ["b:0"]);
}

#[test]
fn partitions_go_to_the_members_that_may_describe_them() {
    let mut world = World::new(&[("a", 2), ("b", 2), ("c", 2)]);
    let mut consumers = [Consumer::new("m", &["a"]), Consumer::new("n", &["b"])];
    assert_eq!(settle(&mut world, &mut consumers), ["a:0,1", "b:0,1"]);
    consumers[0].allow(&[]);
    consumers[1].allow(&["a", "b"]);
    assert_eq!(settle(&mut world, &mut consumers), ["", "a:0,1 b:0,1"]);
}

#[test]
fn a_change_of_other_permissions_causes_no_rebalance() {
    let mut world = World::new(&[("a", 2), ("b", 2)]);
    let mut consumers = [Consumer::new("m", &["a"]), Consumer::new("n", &["a"])];
    let before = (settle(&mut world, &mut consumers), world.epoch());
    consumers[0].allow(&["a", "other"]);
    world.reload();
    assert_eq!((settle(&mut world, &mut consumers), world.epoch()), before);
    // One epoch for the new topic, not one for each member that may not describe it.
    world.cluster.put("c", 2);
    world.pass(10_000);
    world.topics_changed();
    assert_eq!(settle(&mut world, &mut consumers), before.0);
    assert_eq!(world.epoch(), before.1 + 1);
}

#[test]
fn a_new_coordinator_notices_permissions_that_changed_meanwhile() {
    let mut world = World::new(&[("a", 1), ("b", 1)]);
    let mut consumers = [Consumer::new("m", &["a"])];
    settle(&mut world, &mut consumers);
    consumers[0].allow(&["a", "b"]);
    world.reload();
    assert_eq!(settle(&mut world, &mut consumers), ["a:0 b:0"]);
    consumers[0].allow(&["b"]);
    world.reload();
    assert_eq!(settle(&mut world, &mut consumers), ["b:0"]);
}
