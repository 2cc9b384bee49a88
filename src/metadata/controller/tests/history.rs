//! The text that `milena why partition` prints for each kind of controller decision.

use expect_test::{Expect, expect};

use super::*;
use crate::partition_history::PartitionHistory;
use crate::partition_status::describe_status;
use milena_wire::model::Timestamp;

/// A cluster, and a broker that replays its metadata log.
struct Fixture {
    cluster: Cluster,
    seen: Image,
    history: PartitionHistory,
    seconds: i64,
}

/// Creates four brokers and a single-partition topic `t` with these replicas.
fn on(replicas: &[i32]) -> Fixture {
    let mut cluster = Cluster::of(4);
    cluster.topic(NewTopic {
        assignments: vec![(0, ids(replicas))],
        configs: vec![("min.insync.replicas".to_owned(), Some("2".to_owned()))],
        ..topic("t", -1, -1)
    });
    Fixture {
        seen: cluster.image().clone(),
        cluster,
        history: PartitionHistory::default(),
        seconds: 0,
    }
}

impl Fixture {
    /// Advances the clock by a second, commits a request and replays its records.
    fn submit(&mut self, request: Request) {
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
        self.submit(Request::FenceBroker { broker, fenced });
    }

    /// Sends an AlterPartition request from the leader.
    fn alter_isr(&mut self, isr: &[i32]) {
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
        self.submit(Request::AlterPartition {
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
        self.submit(Request::ReassignPartitions {
            topics: vec![("t".to_owned(), vec![partition])],
            allow_factor_change: true,
        });
    }

    fn check(&self, expected: &Expect) {
        let topic = self.seen.topic("t").expect("it exists");
        let known = self.history.changes_of(topic.id, 0, BrokerId(1));
        let changes = known
            .changes
            .iter()
            .map(|(at, text)| format!("{} {text}\n", at.0 / 1_000));
        let (now, advice) = describe_status(&self.seen, topic, 0, 2, None).expect("it exists");
        let advice = advice.map(|advice| format!("helps: {advice}\n"));
        let now = [format!("now: {now}\n")];
        let lines: String = changes.chain(now).chain(advice).collect();
        expected.assert_eq(&lines);
    }
}

#[test]
fn a_change_names_the_fenced_broker_and_the_reason() {
    let mut fixture = on(&[1, 2, 3]);
    fixture.submit(Request::EndBroker {
        broker: BrokerId(1),
    });
    fixture.fence(2, true);
    fixture.check(&expect![[r#"
        1 broker 1 was fenced because its process exited: new leader 2, ISR [2, 3]
        2 broker 2 was fenced because it sent no heartbeat for broker.session.timeout.ms: new leader 3, ISR [3]
        now: leader 3, ISR [3]; broker 1 is fenced; broker 2 is fenced; the ISR is smaller than min.insync.replicas=2, so writes with acks=all are rejected
        helps: start brokers 1, 2, or check why no heartbeats reach the controller
    "#]]);
    let stops = Heartbeat {
        broker: BrokerId(3),
        broker_epoch: fixture.seen.brokers[&BrokerId(3)].broker_epoch,
        published: 0,
        wants_to_stop: true,
    };
    fixture.submit(Request::Heartbeat(stops));
    fixture.check(&expect![[r#"
        1 broker 1 was fenced because its process exited: new leader 2, ISR [2, 3]
        2 broker 2 was fenced because it sent no heartbeat for broker.session.timeout.ms: new leader 3, ISR [3]
        3 broker 3 was fenced because it was stopped: no leader, last ISR [3]
        now: offline: no leader, last ISR [3]; broker 3 is fenced; broker 1 is fenced; broker 2 is fenced
        helps: start brokers 3, 1, 2, or check why no heartbeats reach the controller
    "#]]);
    fixture.fence(1, false);
    fixture.fence(3, false);
    fixture.check(&expect![[r#"
        1 broker 1 was fenced because its process exited: new leader 2, ISR [2, 3]
        2 broker 2 was fenced because it sent no heartbeat for broker.session.timeout.ms: new leader 3, ISR [3]
        3 broker 3 was fenced because it was stopped: no leader, last ISR [3]
        5 broker 3 rejoined: new leader 3, ISR [3]
        now: leader 3, ISR [3]; broker 1 is lagging; broker 2 is fenced; the ISR is smaller than min.insync.replicas=2, so writes with acks=all are rejected
        helps: start broker 2, or check why no heartbeats reach the controller; wait for broker 1 to catch up; if the lag does not shrink, check the follower's log, its disk, the network and the replication throttles
    "#]]);
}

#[test]
fn isr_shrinks_and_expansions_are_reported() {
    let mut fixture = on(&[1, 2, 3]);
    fixture.alter_isr(&[1]);
    fixture.check(&expect![[r#"
        1 brokers 2, 3 lagged for more than replica.lag.time.max.ms or ran out of disk space: ISR [1]
        now: leader 1, ISR [1]; broker 2 is lagging; broker 3 is lagging; the ISR is smaller than min.insync.replicas=2, so writes with acks=all are rejected
        helps: wait for brokers 2, 3 to catch up; if the lag does not shrink, check the follower's log, its disk, the network and the replication throttles
    "#]]);
    fixture.alter_isr(&[1, 2, 3]);
    fixture.check(&expect![[r#"
        1 brokers 2, 3 lagged for more than replica.lag.time.max.ms or ran out of disk space: ISR [1]
        2 brokers 2, 3 caught up: ISR [1, 2, 3]
        now: leader 1, ISR [1, 2, 3]; all replicas are in sync
    "#]]);
}

#[test]
fn a_log_directory_failure_is_reported() {
    let mut fixture = on(&[1, 2]);
    let Request::RegisterBroker(mut again) = register(1, 2, false) else {
        panic!("a registration");
    };
    let first = again.directories[0];
    again.directories.push(Uuid([99; 16]));
    fixture.submit(Request::RegisterBroker(again));
    fixture.submit(Request::ChangeDirectories {
        broker: BrokerId(1),
        broker_epoch: fixture.seen.brokers[&BrokerId(1)].broker_epoch,
        offline: vec![first],
        cordoned: Vec::new(),
    });
    fixture.check(&expect![[r#"
        2 a log directory of broker 1 failed: new leader 2, ISR [2]
        now: leader 2, ISR [2]; broker 1 has its replica in an offline log directory; the ISR is smaller than min.insync.replicas=2, so writes with acks=all are rejected
        helps: repair the offline log directory of broker 1, which the broker's log names; a replica that is only damaged returns by itself
    "#]]);
}

#[test]
fn each_stage_of_a_reassignment_is_reported() {
    let mut fixture = on(&[1, 2]);
    fixture.reassign(&[3, 2]);
    fixture.check(&expect![[r#"
        1 a reassignment started: adding [3], removing [1]
        now: leader 1, ISR [1, 2]; broker 3 is lagging; reassignment in progress: adding [3], removing [1]
        helps: wait for broker 3 to catch up; if the lag does not shrink, check the follower's log, its disk, the network and the replication throttles
    "#]]);
    fixture.alter_isr(&[1, 2, 3]);
    fixture.check(&expect![[r#"
        1 a reassignment started: adding [3], removing [1]
        2 the reassignment progressed: new leader 3, ISR [2, 3]
        2 the reassignment ended: replicas [3, 2]
        now: leader 3, ISR [2, 3]; all replicas are in sync
    "#]]);
}

#[test]
fn an_unclean_election_reports_data_loss() {
    let mut fixture = on(&[1, 2]);
    fixture.alter_isr(&[1]);
    // Broker 2 remains an eligible leader until it shuts down uncleanly.
    fixture.submit(register(2, 2, true));
    fixture.fence(1, true);
    fixture.check(&expect![[r#"
        1 broker 2 lagged for more than replica.lag.time.max.ms or ran out of disk space: ISR [1]
        3 broker 1 was fenced because it sent no heartbeat for broker.session.timeout.ms: no leader, last ISR [1]
        now: offline: no leader, last ISR [1]; broker 1 is fenced; broker 2 is lagging
        helps: start broker 1, or check why no heartbeats reach the controller; as a last resort, `milena elect-leaders --election-type unclean --topic t --partition 0` elects the most complete replica and loses the records that it lacks; add --dry-run to compare the replicas
    "#]]);
    fixture.submit(Request::ElectLeaders {
        election: Election::Unclean,
        topics: None,
    });
    fixture.check(&expect![[r#"
        1 broker 2 lagged for more than replica.lag.time.max.ms or ran out of disk space: ISR [1]
        3 broker 1 was fenced because it sent no heartbeat for broker.session.timeout.ms: no leader, last ISR [1]
        4 a leader was elected: new leader 2, ISR [2]; the election was unclean, so records that broker 2 lacked are lost
        now: leader 2, ISR [2]; broker 1 is fenced; the ISR is smaller than min.insync.replicas=2, so writes with acks=all are rejected
        helps: start broker 1, or check why no heartbeats reach the controller
    "#]]);
}

#[test]
fn an_unregistered_broker_is_reported() {
    let mut fixture = on(&[1, 2]);
    fixture.submit(Request::UnregisterBroker {
        broker: BrokerId(1),
    });
    fixture.check(&expect![[r#"
        1 broker 1 was unregistered: new leader 2, ISR [2]
        now: leader 2, ISR [2]; broker 1 is not registered; the ISR is smaller than min.insync.replicas=2, so writes with acks=all are rejected
        helps: start broker 1, or reassign the partition
    "#]]);
}
