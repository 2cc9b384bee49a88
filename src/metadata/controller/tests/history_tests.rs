//! What a broker remembers of partitions when the controller decides, as people read it.

use expect_test::{Expect, expect};

use super::*;
use crate::partition_history::PartitionHistory;
use crate::partition_present::present;
use milena_wire::model::Timestamp;

/// A cluster, and a broker that reads its log.
struct Watched {
    cluster: Cluster,
    seen: Image,
    history: PartitionHistory,
    seconds: i64,
}

/// A topic `t` of one partition on these brokers, of four.
fn on(replicas: &[i32]) -> Watched {
    let mut cluster = Cluster::of(4);
    cluster.topic(NewTopic {
        assignments: vec![(0, ids(replicas))],
        configs: vec![("min.insync.replicas".to_owned(), Some("2".to_owned()))],
        ..topic("t", -1, -1)
    });
    Watched {
        seen: cluster.image().clone(),
        cluster,
        history: PartitionHistory::default(),
        seconds: 0,
    }
}

impl Watched {
    /// The controller does something, a second later.
    fn ask(&mut self, request: Request) {
        let plan = self.cluster.plan(request);
        self.cluster.commit(&plan.records);
        self.seconds += 1;
        let now = Timestamp(1_000 * self.seconds);
        self.history.begin(now, &plan.records);
        for record in &plan.records {
            self.history.note(&self.seen, record);
            self.seen.replay(record);
        }
    }

    fn fence(&mut self, broker: i32, fenced: bool) {
        let broker = BrokerId(broker);
        self.ask(Request::FenceBroker { broker, fenced });
    }

    /// The leader tells who is in sync.
    fn in_sync(&mut self, isr: &[i32]) {
        let topic = self.seen.topic("t").expect("it exists").clone();
        let partition = &topic.partitions[0];
        let broker_epoch = self.seen.brokers[&partition.leader].broker_epoch;
        let change = IsrChange {
            topic_id: topic.id,
            partition: 0,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr.iter().map(|id| (BrokerId(*id), -1)).collect(),
        };
        self.ask(Request::AlterPartition {
            broker: partition.leader,
            broker_epoch,
            partitions: vec![change],
        });
    }

    fn reassign(&mut self, replicas: &[i32]) {
        let partition = Reassignment {
            partition: 0,
            replicas: Some(ids(replicas)),
        };
        self.ask(Request::ReassignPartitions {
            topics: vec![("t".to_owned(), vec![partition])],
            allow_factor_change: true,
        });
    }

    fn check(&self, expected: &Expect) {
        let topic = self.seen.topic("t").expect("it exists");
        let known = self.history.changes_of(topic.id, 0, BrokerId(1));
        let changes = known.changes.iter();
        let changes = changes.map(|(at, text)| format!("{} {text}\n", at.0 / 1_000));
        let (now, advice) = present(&self.seen, topic, 0, 2).expect("it exists");
        let advice = advice.map(|advice| format!("helps: {advice}\n"));
        let now = [format!("now: {now}\n")];
        let lines: String = changes.chain(now).chain(advice).collect();
        expected.assert_eq(&lines);
    }
}

#[test]
fn why_a_broker_was_fenced_stands_with_what_followed() {
    let mut watched = on(&[1, 2, 3]);
    watched.ask(Request::EndBroker {
        broker: BrokerId(1),
    });
    watched.fence(2, true);
    watched.check(&expect![[r#"
        1 broker 1 was fenced, because its process ended: 2 leads, in sync are 2, 3
        2 broker 2 was fenced, because it sent no heartbeat for broker.session.timeout.ms: 3 leads, in sync is 3
        now: led by 3, in sync is 3; 1 is fenced; 2 is fenced; that is fewer than min.insync.replicas=2, and writes with acks=all are refused
        helps: start brokers 1, 2, or see why the controller hears nothing from there
    "#]]);
    let stops = Heartbeat {
        broker: BrokerId(3),
        broker_epoch: watched.seen.brokers[&BrokerId(3)].broker_epoch,
        published: 0,
        wants_to_stop: true,
    };
    watched.ask(Request::Heartbeat(stops));
    watched.check(&expect![[r#"
        1 broker 1 was fenced, because its process ended: 2 leads, in sync are 2, 3
        2 broker 2 was fenced, because it sent no heartbeat for broker.session.timeout.ms: 3 leads, in sync is 3
        3 broker 3 was fenced, because it was stopped: nobody leads, as only 3 was in sync
        now: offline: nobody leads, as only 3 was in sync; 3 is fenced; 1 is fenced; 2 is fenced
        helps: start brokers 3, 1, 2, or see why the controller hears nothing from there
    "#]]);
    watched.fence(1, false);
    watched.fence(3, false);
    watched.check(&expect![[r#"
        1 broker 1 was fenced, because its process ended: 2 leads, in sync are 2, 3
        2 broker 2 was fenced, because it sent no heartbeat for broker.session.timeout.ms: 3 leads, in sync is 3
        3 broker 3 was fenced, because it was stopped: nobody leads, as only 3 was in sync
        5 broker 3 is back: 3 leads, in sync is 3
        now: led by 3, in sync is 3; 1 is behind; 2 is fenced; that is fewer than min.insync.replicas=2, and writes with acks=all are refused
        helps: start broker 2, or see why the controller hears nothing from there
    "#]]);
}

#[test]
fn replicas_that_fall_behind_and_catch_up_are_told() {
    let mut watched = on(&[1, 2, 3]);
    watched.in_sync(&[1]);
    watched.check(&expect![[r#"
        1 2, 3 fell behind for replica.lag.time.max.ms, or ran out of space: in sync is 1
        now: led by 1, in sync is 1; 2 is behind; 3 is behind; that is fewer than min.insync.replicas=2, and writes with acks=all are refused
    "#]]);
    watched.in_sync(&[1, 2, 3]);
    watched.check(&expect![[r#"
        1 2, 3 fell behind for replica.lag.time.max.ms, or ran out of space: in sync is 1
        2 2, 3 caught up: in sync are 1, 2, 3
        now: led by 1, all replicas are in sync: 1, 2, 3
    "#]]);
}

#[test]
fn a_log_directory_that_fails_is_told() {
    let mut watched = on(&[1, 2]);
    let Request::RegisterBroker(mut again) = register(1, 2, false) else {
        panic!("a registration");
    };
    let first = again.directories[0];
    again.directories.push(Uuid([99; 16]));
    watched.ask(Request::RegisterBroker(again));
    watched.ask(Request::ChangeDirectories {
        broker: BrokerId(1),
        broker_epoch: watched.seen.brokers[&BrokerId(1)].broker_epoch,
        offline: vec![first],
        cordoned: Vec::new(),
    });
    watched.check(&expect![[r#"
        2 a log directory of broker 1 failed: 2 leads, in sync is 2
        now: led by 2, in sync is 2; 1 has the replica in a log directory that is offline; that is fewer than min.insync.replicas=2, and writes with acks=all are refused
        helps: mend the log directory of broker 1 that is offline: its log names it
    "#]]);
}

#[test]
fn a_reassignment_is_told_from_its_begin_to_its_end() {
    let mut watched = on(&[1, 2]);
    watched.reassign(&[3, 2]);
    watched.check(&expect![[r#"
        1 a reassignment began: it adds 3 and removes 1
        now: led by 1, in sync are 1, 2; 3 is behind; under reassignment, adding 3, removing 1
    "#]]);
    watched.in_sync(&[1, 2, 3]);
    watched.check(&expect![[r#"
        1 a reassignment began: it adds 3 and removes 1
        2 the reassignment goes on: 3 leads, in sync are 2, 3
        2 the reassignment ended: replicas are 3, 2
        now: led by 3, all replicas are in sync: 2, 3
    "#]]);
}

#[test]
fn an_unclean_election_says_that_records_are_lost() {
    let mut watched = on(&[1, 2]);
    watched.in_sync(&[1]);
    // It is eligible all the same, until it stops uncleanly.
    watched.ask(register(2, 2, true));
    watched.fence(1, true);
    watched.check(&expect![[r#"
        1 2 fell behind for replica.lag.time.max.ms, or ran out of space: in sync is 1
        3 broker 1 was fenced, because it sent no heartbeat for broker.session.timeout.ms: nobody leads, as only 1 was in sync
        now: offline: nobody leads, as only 1 was in sync; 1 is fenced; 2 is behind
        helps: start broker 1, or see why the controller hears nothing from there; if that cannot be, milena elect-leaders --election-type unclean --topic t --partition 0 has another replica lead, and what that lacks is lost
    "#]]);
    watched.ask(Request::ElectLeaders {
        election: Election::Unclean,
        topics: None,
    });
    watched.check(&expect![[r#"
        1 2 fell behind for replica.lag.time.max.ms, or ran out of space: in sync is 1
        3 broker 1 was fenced, because it sent no heartbeat for broker.session.timeout.ms: nobody leads, as only 1 was in sync
        4 a leader was elected: 2 leads, in sync is 2; records that 2 lacked are lost
        now: led by 2, in sync is 2; 1 is fenced; that is fewer than min.insync.replicas=2, and writes with acks=all are refused
        helps: start broker 1, or see why the controller hears nothing from there
    "#]]);
}

#[test]
fn a_broker_that_is_unregistered_is_told() {
    let mut watched = on(&[1, 2]);
    watched.ask(Request::UnregisterBroker {
        broker: BrokerId(1),
    });
    watched.check(&expect![[r#"
        1 broker 1 was unregistered: 2 leads, in sync is 2
        now: led by 2, in sync is 2; 1 is not registered; that is fewer than min.insync.replicas=2, and writes with acks=all are refused
    "#]]);
}
