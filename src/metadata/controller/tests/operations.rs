//! Tests rebalances, decommissioning and maintenance mode, step by step.

use super::*;
use crate::balance::DiskUsage;
use crate::image::PartitionImage;
use crate::operations_status;
use milena_wire::model::operations::{
    ClusterRebalance, ClusterRebalancePlan, ClusterRebalanceState, Goal, Operation as Op,
};

const GIB: u64 = 1 << 30;

fn decommission(broker: i32) -> Goal {
    Goal::Decommission {
        brokers: ids(&[broker]),
        allow_fewer_racks: false,
    }
}

fn factor(factor: u16, topics: Option<&str>) -> Goal {
    let topics = topics.map(|topic| vec![topic.to_owned()]);
    Goal::ReplicationFactor { factor, topics }
}

/// Creates a cluster of `brokers` whose topic `t` is on the first three.
fn with_topic(brokers: i32, partitions: i32, replicas: i16) -> Cluster {
    let mut cluster = Cluster::of(brokers.min(3));
    cluster.topic(topic("t", partitions, replicas));
    for broker in 4..=brokers {
        cluster.submit(register(broker, 1, false));
    }
    cluster
}

impl Cluster {
    fn operate(&mut self, operation: Op) -> Result<ClusterRebalancePlan, String> {
        let voters = ids(&[1]);
        let before = self.log.len();
        let Reply::Operate(result) = self.submit(Request::Operate { operation, voters }) else {
            panic!("not a reply to Operate");
        };
        assert!(result.is_ok() || self.log.len() == before);
        result.map_err(|refusal| refusal.to_string())
    }

    fn start_goal(&mut self, goal: Goal) -> Result<ClusterRebalancePlan, String> {
        let throttle = Some(1000);
        self.operate(Op::Start { goal, throttle })
    }

    pub(super) fn set_maintenance(&mut self, broker: i32, is_on: bool) {
        let broker = BrokerId(broker);
        self.operate(Op::Maintenance { broker, is_on }).unwrap();
    }

    fn set_fenced(&mut self, broker: i32, fenced: bool) {
        let broker = BrokerId(broker);
        self.submit(Request::FenceBroker { broker, fenced });
    }

    fn advance(&mut self, without_vote: Vec<BrokerId>) -> Vec<BrokerId> {
        match self.submit(Request::AdvanceOperations { without_vote }) {
            Reply::AdvanceOperations(drained) => drained,
            other => panic!("not a reply to AdvanceOperations: {other:?}"),
        }
    }

    fn idle(&mut self, seconds: u32) {
        for _ in 0..2 * seconds {
            self.advance(Vec::new());
        }
    }

    fn partitions_of_t(&self) -> Vec<PartitionImage> {
        self.image().topic("t").unwrap().partitions.clone()
    }

    fn latest(&self) -> ClusterRebalance {
        self.image()
            .operations
            .rebalance
            .as_deref()
            .unwrap()
            .clone()
    }

    /// Returns the replicas and the leaderships of a broker.
    fn held_by(&self, broker: i32) -> (usize, usize) {
        let partitions = self.partitions_of_t();
        let id = BrokerId(broker);
        (
            partitions
                .iter()
                .filter(|it| it.replicas.contains(&id))
                .count(),
            partitions.iter().filter(|it| it.leader == id).count(),
        )
    }

    /// Adds every live replica to the ISR.
    fn replicate_all(&mut self) {
        let topic_id = self.image().topic("t").unwrap().id;
        for (state, partition) in self.partitions_of_t().into_iter().zip(0..) {
            let alive = self.image().alive_brokers().map(|broker| broker.id);
            let isr = alive.filter(|id| state.replicas.contains(id));
            let change = IsrChange {
                topic_id,
                partition,
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr: isr.map(|id| (id, -1)).collect(),
            };
            self.submit(Request::AlterPartition {
                broker: state.leader,
                broker_epoch: self.image().brokers[&state.leader].broker_epoch,
                partitions: vec![change],
            });
        }
    }

    /// Runs the rebalance to its end, with a failover to a snapshot before every step.
    fn finish_rebalance(&mut self) {
        for _ in 0..100 {
            let snapshot = Image::of_records(&self.image().to_records());
            assert_eq!(snapshot.operations, self.image().operations);
            self.controller.handle_loaded(snapshot);
            self.replicate_all();
            let drained = self.advance(Vec::new());
            self.advance(drained);
            if !self.latest().is_running() {
                return assert_eq!(self.image().operations.throttle(), None);
            }
        }
        panic!("unfinished: {:?}", self.latest());
    }

    /// Reports replicas of `bytes` each, on disks of 100 GiB that are used as given.
    fn report(&mut self, bytes: u64, used_gib: &[u64]) {
        let topic = self.image().topic("t").unwrap().clone();
        for (broker, used) in (1..).map(BrokerId).zip(used_gib) {
            let held = (0..)
                .zip(&topic.partitions)
                .filter(|(_, it)| it.replicas.contains(&broker));
            self.submit(Request::ReportLoad(LoadReport {
                broker,
                disk: Some(DiskUsage {
                    used: used * GIB,
                    total: 100 * GIB,
                }),
                replicas: held.map(|(index, _)| ((topic.id, index), bytes)).collect(),
            }));
        }
    }

    fn configure(&mut self, kind: ResourceKind, name: &str, key: &str, value: &str) {
        self.commit(&[MetadataRecord::Config {
            resource: resource(kind, name),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        }]);
    }

    fn move_by_hand(&mut self, partition: i32, replicas: Option<&[i32]>) -> Reply {
        let replicas = replicas.map(ids);
        self.submit(Request::ReassignPartitions {
            topics: vec![(
                "t".to_owned(),
                vec![Reassignment {
                    partition,
                    replicas,
                }],
            )],
            allow_factor_change: true,
        })
    }
}

#[test]
fn a_balance_survives_failovers_and_ends_with_even_replicas_and_leaders() {
    let mut cluster = with_topic(4, 24, 2);
    cluster.report(GIB, &[20, 20, 20, 0]);
    let before = cluster.log.len();
    let preview = cluster.operate(Op::Plan(Goal::Balance)).unwrap();
    assert_eq!((preview.copies, preview.bytes), (12, 12 * GIB));
    assert_eq!(cluster.log.len(), before);
    let started = cluster.start_goal(Goal::Balance).unwrap();
    assert_eq!(started.largest_moves, preview.largest_moves);
    assert!(
        cluster.image().operations.pending.size() >= 10,
        "large moves take turns"
    );
    assert!(
        cluster
            .start_goal(Goal::Balance)
            .unwrap_err()
            .contains("running")
    );
    cluster.finish_rebalance();
    assert_eq!(
        [1, 2, 3, 4].map(|broker| cluster.held_by(broker)),
        [(12, 6); 4]
    );
    assert_eq!(cluster.latest().moves_done, started.moves);
    assert!(cluster.image().configs.is_empty());
}

#[test]
fn cancelling_restores_the_replicas_in_their_order_and_ends_the_throttle() {
    let mut cluster = with_topic(4, 12, 3);
    let before = cluster.partitions_of_t();
    cluster.start_goal(decommission(2)).unwrap();
    assert_eq!(cluster.image().operations.throttle(), Some(1000));
    cluster.operate(Op::Cancel).unwrap();
    for (now, before) in cluster.partitions_of_t().iter().zip(before) {
        assert_eq!(now.replicas, before.replicas);
        assert!(!now.special().is_reassigning());
    }
    let operations = &cluster.image().operations;
    assert_eq!(
        (operations.throttle(), operations.started.size()),
        (None, 0)
    );
    assert!(!operations.is_draining(BrokerId(2)));
}

#[test]
fn cancelling_keeps_a_new_replica_that_is_the_only_one_in_sync() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("t", 1, 1));
    cluster.configure(
        ResourceKind::Topic,
        "t",
        "unclean.leader.election.enable",
        "true",
    );
    cluster.submit(register(2, 1, false));
    cluster.submit(register(3, 1, false));
    cluster.start_goal(factor(3, None)).unwrap();
    cluster.set_fenced(3, true);
    cluster.replicate_all();
    cluster.set_fenced(1, true);
    cluster.operate(Op::Cancel).unwrap();
    assert_eq!(*cluster.partitions_of_t()[0].isr, ids(&[2]));
}

#[test]
fn a_broker_is_unregistered_only_after_its_drain_and_the_removal_of_its_vote() {
    for is_dead in [false, true] {
        let mut cluster = with_topic(4, 6, 3);
        cluster.set_fenced(2, is_dead);
        cluster.start_goal(decommission(2)).unwrap();
        assert_eq!(cluster.advance(ids(&[2])), []);
        cluster.replicate_all();
        assert_eq!(cluster.advance(Vec::new()), ids(&[2]));
        assert!(cluster.image().brokers.contains_key(&BrokerId(2)));
        cluster.advance(ids(&[2]));
        assert_eq!(cluster.latest().state, ClusterRebalanceState::Completed);
        assert_eq!(cluster.held_by(2), (0, 0));
        assert!(
            cluster
                .submit(register(2, 2, false))
                .is_rejected_registration()
        );
        cluster.operate(Op::Recommission(BrokerId(2))).unwrap();
        assert!(
            !cluster
                .submit(register(2, 2, false))
                .is_rejected_registration()
        );
    }
}

#[test]
fn a_new_broker_can_reuse_the_id_of_a_decommissioned_one() {
    let mut cluster = with_topic(4, 1, 3);
    cluster.start_goal(decommission(4)).unwrap();
    cluster.finish_rebalance();
    let Request::RegisterBroker(mut registration) = register(4, 2, false) else {
        panic!("not a registration");
    };
    registration.directories = vec![Uuid([99; 16])];
    assert!(
        !cluster
            .submit(Request::RegisterBroker(registration))
            .is_rejected_registration()
    );
    assert!(!cluster.image().operations.is_leaving(BrokerId(4)));
}

#[test]
fn a_draining_broker_gets_no_new_replicas_and_cancelled_moves_are_planned_again() {
    let mut cluster = with_topic(4, 6, 3);
    cluster.start_goal(decommission(2)).unwrap();
    cluster.topic(topic("new", 12, 3));
    let created = cluster.image().topic("new").unwrap();
    assert!(
        created
            .partitions
            .iter()
            .all(|it| !it.replicas.contains(&BrokerId(2)))
    );
    cluster.move_by_hand(0, None);
    cluster.replicate_all();
    let Reply::ReassignPartitions(results) = cluster.move_by_hand(1, Some(&[1, 2, 3])) else {
        panic!("not a reply to ReassignPartitions");
    };
    assert!(results[0].is_err());
    cluster.finish_rebalance();
    assert_eq!(
        (cluster.held_by(2), cluster.latest().moves_skipped),
        ((0, 0), 1)
    );
}

#[test]
fn a_decommission_that_would_harm_the_cluster_is_refused() {
    let refusal =
        |cluster: &mut Cluster, broker| cluster.start_goal(decommission(broker)).unwrap_err();
    assert!(refusal(&mut with_topic(3, 1, 3), 2).contains("would lack a replica"));
    assert!(refusal(&mut with_topic(4, 1, 3), 1).contains("No voter would remain"));
    assert!(refusal(&mut with_topic(4, 1, 3), 9).contains("not currently registered"));
    let mut cluster = with_topic(4, 3, 1);
    cluster.set_fenced(2, true);
    assert!(refusal(&mut cluster, 2).contains("is offline"));

    let mut cluster = with_topic(4, 1, 3);
    for (broker, rack) in [(1, "a"), (2, "b"), (3, "c"), (4, "a")] {
        let Request::RegisterBroker(mut registration) = register(broker, 1, false) else {
            panic!("not a registration");
        };
        registration.rack = Some(rack.to_owned());
        cluster.submit(Request::RegisterBroker(registration));
    }
    assert!(refusal(&mut cluster, 2).contains("2 rack(s) instead of 3"));
    let accepted = Goal::Decommission {
        brokers: ids(&[2]),
        allow_fewer_racks: true,
    };
    assert_eq!(cluster.start_goal(accepted).unwrap().copies, 1);
}

#[test]
fn the_replication_factor_changes_without_raising_the_required_isr_early() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("t", 6, 1));
    cluster.configure(ResourceKind::Topic, "t", "min.insync.replicas", "2");
    assert!(
        cluster
            .start_goal(factor(3, None))
            .unwrap_err()
            .contains("between 1 and")
    );
    cluster.submit(register(2, 1, false));
    cluster.submit(register(3, 1, false));
    cluster.start_goal(factor(3, None)).unwrap();
    assert_eq!(cluster.partitions_of_t()[0].required_isr(2), 1);
    cluster.finish_rebalance();
    assert_eq!(cluster.partitions_of_t()[0].required_isr(2), 2);
    assert_eq!([1, 2, 3].map(|broker| cluster.held_by(broker)), [(6, 2); 3]);
    assert_eq!(cluster.start_goal(factor(2, None)).unwrap().moves, 0);
    assert!(
        cluster
            .start_goal(factor(1, Some("t")))
            .unwrap_err()
            .contains("min.insync")
    );
    cluster.start_goal(factor(2, Some("t"))).unwrap();
    cluster.finish_rebalance();
    assert_eq!([1, 2, 3].map(|broker| cluster.held_by(broker)), [(4, 2); 3]);
}

#[test]
fn a_broker_in_maintenance_leads_only_when_no_other_replica_can() {
    let mut cluster = with_topic(2, 4, 2);
    cluster.set_maintenance(2, true);
    assert_eq!(cluster.held_by(2), (4, 0));
    cluster.set_fenced(2, true);
    cluster.submit(register(2, 2, false));
    cluster.replicate_all();
    cluster.submit(Request::BalanceLeaders);
    cluster.topic(topic("new", 4, 2));
    let created = cluster.image().topic("new").unwrap();
    assert!(created.partitions.iter().all(|it| it.leader == BrokerId(1)));
    assert_eq!(cluster.held_by(2), (4, 0));
    cluster.set_fenced(1, true);
    assert_eq!(cluster.held_by(2), (4, 4));
    cluster.set_fenced(1, false);
    cluster.replicate_all();
    assert_eq!(cluster.held_by(2), (4, 0));
    cluster.set_maintenance(2, false);
    assert_eq!(cluster.held_by(2), (4, 2));
}

#[test]
fn a_new_broker_causes_one_automatic_balance_which_stays_cancelled() {
    let mut cluster = with_topic(4, 12, 2);
    cluster.report(0, &[0; 4]);
    cluster.idle(200);
    assert_eq!(cluster.image().operations.rebalance, None);
    cluster.configure(ResourceKind::Broker, "", "milena.balance.enable", "true");
    cluster.idle(1);
    assert_eq!(cluster.image().operations.throttle(), Some(50 << 20));
    cluster.finish_rebalance();
    assert_eq!(cluster.held_by(4), (6, 3));
    cluster.submit(register(5, 1, false));
    cluster.report(0, &[0; 5]);
    cluster.idle(10);
    assert_eq!(cluster.latest().id, 1);
    cluster.idle(10);
    cluster.operate(Op::Cancel).unwrap();
    cluster.idle(600);
    assert_eq!(cluster.latest().id, 2);
}

#[test]
fn a_full_disk_is_relieved_automatically_but_not_into_another_full_one() {
    let mut cluster = with_topic(3, 30, 1);
    cluster.start_goal(Goal::Balance).unwrap();
    cluster.configure(ResourceKind::Broker, "", "milena.balance.enable", "true");
    cluster.report(2 * GIB, &[92, 85, 80]);
    cluster.idle(600);
    assert_eq!(cluster.latest().id, 1);
    cluster.report(2 * GIB, &[92, 85, 40]);
    cluster.idle(121);
    assert_eq!(cluster.latest().goal, Goal::FreeDisks);
    cluster.finish_rebalance();
    assert_eq!(
        [1, 2, 3].map(|broker| cluster.held_by(broker).0),
        [4, 10, 16]
    );
    cluster.report(2 * GIB, &[80, 85, 52]);
    cluster.idle(600);
    assert_eq!(cluster.latest().id, 2);
}

#[test]
fn operations_need_level_4_and_then_prevent_a_downgrade() {
    let set_level = |cluster: &mut Cluster, level, upgrade_type| {
        let feature = RECORDS_VERSION.to_owned();
        let request = Request::UpdateFeatures {
            updates: vec![FeatureUpdate {
                feature,
                level,
                upgrade_type,
            }],
            validate_only: false,
        };
        cluster.submit(request) == Reply::UpdateFeatures(Ok(()))
    };
    let mut cluster = with_topic(4, 12, 2);
    assert!(set_level(&mut cluster, 3, UpgradeType::SafeDowngrade));
    cluster.configure(ResourceKind::Broker, "", "milena.balance.enable", "true");
    cluster.report(0, &[0; 4]);
    cluster.idle(200);
    assert_eq!(cluster.image().operations.rebalance, None);
    let refusal = cluster.start_goal(Goal::Balance).unwrap_err();
    assert!(
        refusal.contains("--feature milena.metadata.version=4"),
        "{refusal}"
    );
    assert!(set_level(&mut cluster, 4, UpgradeType::Upgrade));
    cluster.set_maintenance(2, true);
    assert!(!set_level(&mut cluster, 3, UpgradeType::SafeDowngrade));
}

#[test]
fn a_recommissioned_broker_stays_while_its_decommission_drains_another() {
    let mut cluster = with_topic(4, 3, 2);
    let goal = Goal::Decommission {
        brokers: ids(&[3, 4]),
        allow_fewer_racks: false,
    };
    cluster.start_goal(goal).unwrap();
    cluster.replicate_all();
    assert_eq!(
        cluster.advance(ids(&[4])),
        ids(&[3]),
        "broker 3 still votes"
    );
    cluster.operate(Op::Recommission(BrokerId(4))).unwrap();
    cluster.submit(register(4, 2, false));
    cluster.finish_rebalance();
    let brokers: Vec<_> = cluster.image().brokers.keys().copied().collect();
    assert_eq!(brokers, ids(&[1, 2, 4]));
}

#[test]
fn lowering_the_replication_factor_drops_the_replica_on_a_failed_disk() {
    for failed in 1..=3 {
        let mut cluster = with_topic(3, 6, 3);
        let broker = BrokerId(failed);
        let broker_epoch = cluster.image().brokers[&broker].broker_epoch;
        let partitions = vec![(cluster.image().topic("t").unwrap().id, (0..6).collect())];
        cluster.submit(Request::AssignDirectories {
            broker,
            broker_epoch,
            assignments: vec![(milena_wire::model::LOST_DIRECTORY, partitions)],
        });
        cluster.start_goal(factor(2, Some("t"))).unwrap();
        cluster.idle(1);
        assert!(!cluster.latest().is_running());
        assert_eq!(cluster.held_by(failed).0, 0);
    }
}

#[test]
fn raising_the_replication_factor_gives_the_transaction_topic_the_minimum_of_a_new_cluster() {
    let mut cluster = with_topic(3, 1, 1);
    let name = "__transaction_state";
    cluster.topic(topic(name, 1, 3));
    cluster.configure(ResourceKind::Topic, name, "min.insync.replicas", "1");
    cluster.start_goal(factor(3, None)).unwrap();
    cluster.finish_rebalance();
    let min_isr = |name| {
        let values = cluster.image().config(ResourceKind::Topic, name)?;
        values.get("min.insync.replicas").cloned()
    };
    assert_eq!((min_isr(name).as_deref(), min_isr("t")), (Some("2"), None));
}

impl Cluster {
    /// Returns the reasons of the waiting moves, with their numbers.
    fn waiting(&self) -> Vec<(String, u64)> {
        let slow = self.controller.slow_copies();
        let status = operations_status::describe(self.image(), &LoadSummary::default(), &slow);
        let waiting = status.waiting.into_iter();
        waiting.map(|it| (it.reason, it.moves)).collect()
    }

    /// Reports the sizes of the two replicas of `t-0` for 20 seconds.
    fn copy(&mut self, sizes: impl Fn(u64) -> [u64; 2]) {
        let key = (self.image().topic("t").unwrap().id, 0);
        for second in 0..20 {
            let replicas = self.partitions_of_t()[0].replicas.to_vec();
            for (broker, bytes) in replicas.into_iter().zip(sizes(second)) {
                self.submit(Request::ReportLoad(LoadReport {
                    broker,
                    disk: None,
                    replicas: vec![(key, bytes)],
                }));
            }
            self.idle(1);
        }
    }
}

#[test]
fn a_copy_that_does_not_come_closer_to_its_leader_has_a_reason() {
    let mut cluster = with_topic(1, 1, 1);
    cluster.submit(register(2, 1, false));
    cluster.start_goal(factor(2, None)).unwrap();
    cluster.copy(|second| [1000, second]);
    assert_eq!(cluster.waiting(), []);
    cluster.copy(|second| [1100 + 5 * second, 20 + second]);
    assert_eq!(cluster.waiting(), [("outrun-by-writes".to_owned(), 1)]);
    cluster.copy(|second| [1200, 40 + second]);
    assert_eq!(
        cluster.waiting(),
        [],
        "it gains, although its lag was once lower"
    );
    cluster.copy(|_| [1200, 59]);
    assert_eq!(cluster.waiting(), [("no-progress".to_owned(), 1)]);
    cluster.set_fenced(2, true);
    assert_eq!(cluster.waiting(), [("destination-down".to_owned(), 1)]);
}

#[test]
fn a_move_that_needs_a_replica_which_is_out_of_sync_names_it() {
    let mut cluster = with_topic(3, 1, 3);
    cluster.set_fenced(2, true);
    cluster.set_fenced(3, true);
    cluster.start_goal(factor(2, Some("t"))).unwrap();
    assert_eq!(cluster.waiting(), [("replica-out-of-sync".to_owned(), 1)]);
}

#[test]
fn a_pending_factor_is_established_once_enough_brokers_run() {
    let mut cluster = Cluster::of(2);
    let configs = vec![(PENDING_FACTOR.to_owned(), Some("3".to_owned()))];
    cluster.topic(NewTopic {
        configs,
        ..topic("t", 4, 1)
    });
    let is_pending = |cluster: &Cluster| {
        let values = cluster.image().config(ResourceKind::Topic, "t");
        values.is_some_and(|values| values.contains_key(PENDING_FACTOR))
    };
    cluster.idle(60);
    assert!(is_pending(&cluster) && cluster.image().operations.rebalance.is_none());
    cluster.submit(register(3, 1, false));
    cluster.idle(6);
    assert_eq!(cluster.latest().goal, factor(3, Some("t")));
    assert!(!is_pending(&cluster));
    cluster.finish_rebalance();
    assert_eq!(cluster.image().topic("t").unwrap().replication_factor(), 3);
}

#[test]
fn the_size_of_a_rebalance_follows_its_partitions() {
    let mut cluster = with_topic(3, 9, 1);
    cluster.report(GIB, &[20, 20, 20]);
    cluster.start_goal(factor(3, Some("t"))).unwrap();
    for (reported, expected) in [(GIB + (1 << 20), GIB), (2 * GIB, 2 * GIB)] {
        cluster.report(reported, &[20, 20, 20]);
        cluster.idle(1);
        assert_eq!(cluster.latest().bytes, 18 * expected);
    }
    cluster.finish_rebalance();
    assert_eq!(cluster.latest().bytes_done, 36 * GIB);
}

#[test]
fn only_a_large_cluster_has_its_moves_planned_elsewhere() {
    let request = Request::Operate {
        operation: Op::Plan(Goal::Balance),
        voters: Vec::new(),
    };
    let mut small = with_topic(4, 2_000, 1);
    assert!(small.controller.take_move_planning(&request).is_none());
    let mut large = with_topic(4, 2_400, 1);
    let planning = large.controller.take_move_planning(&request).unwrap();
    // The plan comes from the copy, and the moves of a deleted topic count as done.
    let topics = vec![TopicRef::Name("t".to_owned())];
    large.submit(Request::DeleteTopics { topics });
    large.controller.set_planned_moves(Some(planning.run()));
    assert_eq!(large.start_goal(Goal::Balance).unwrap().moves, 600);
    large.idle(1);
    let rebalance = large.latest();
    let expected = (ClusterRebalanceState::Completed, 600);
    assert_eq!((rebalance.state, rebalance.moves_done), expected);
}

#[test]
fn an_automatic_balance_of_a_large_cluster_waits_for_its_moves() {
    let mut cluster = with_topic(4, 2_400, 1);
    cluster.report(0, &[0; 4]);
    cluster.configure(ResourceKind::Broker, "", "milena.balance.enable", "true");
    cluster.idle(20);
    assert_eq!(cluster.image().operations.rebalance, None);
    let step = Request::AdvanceOperations {
        without_vote: Vec::new(),
    };
    let planning = cluster.controller.take_move_planning(&step).unwrap();
    cluster.controller.set_planned_moves(Some(planning.run()));
    cluster.submit(step);
    assert_eq!(cluster.latest().moves, 600);
}
